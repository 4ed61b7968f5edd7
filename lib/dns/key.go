package dns

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// SigningKey is the only DNSSEC key of a zone. It signs all records with ECDSA P-256 (RFC 6605), and is never rolled.
type SigningKey struct {
	Public  string    `json:"public"`  // base64
	Private string    `json:"private"` // as in BIND's key files
	Created time.Time `json:"created"`
}

func (k *SigningKey) record(zone string) *dns.DNSKEY {
	return &dns.DNSKEY{Hdr: dns.RR_Header{Name: zone + "."}, Flags: dns.ZONE | dns.SEP, Protocol: 3, Algorithm: dns.ECDSAP256SHA256, PublicKey: k.Public}
}

// NewSigningKey returns a new random key.
func NewSigningKey(now time.Time) (*SigningKey, error) {
	k := &SigningKey{Created: now}
	record := k.record("")
	private, err := record.Generate(256)
	if err != nil {
		return nil, err
	}
	k.Public, k.Private = record.PublicKey, record.PrivateKeyString(private)
	return k, nil
}

// DNSKEY returns the data of the key's DNSKEY record.
func (k *SigningKey) DNSKEY() string { return "257 3 13 " + k.Public }

// Tag returns the number by which signatures and DS records name the key.
func (k *SigningKey) Tag() uint16 { return k.record("").KeyTag() }

// DS returns the data of the record for the parent zone, with a SHA-256 digest.
func (k *SigningKey) DS(zone string) string { return k.digest(zone, dns.SHA256) }

func (k *SigningKey) digest(zone string, kind uint8) string {
	ds := k.record(zone).ToDS(kind)
	return fmt.Sprintf("%d %d %d %s", ds.KeyTag, ds.Algorithm, ds.DigestType, strings.ToUpper(ds.Digest))
}

// IsIn reports whether one of the parent's DS records is for this key. A registry may have chosen another digest.
func (k *SigningKey) IsIn(zone string, records []string) bool {
	return slices.ContainsFunc(records, func(ds string) bool {
		return ds == k.DS(zone) || ds == k.digest(zone, dns.SHA1) || ds == k.digest(zone, dns.SHA384)
	})
}

// SigningWeek returns a number that changes once a week, when the zone is to be signed again. Zones change at different
// times.
func SigningWeek(zone string, now time.Time) int64 {
	const week = 7 * 24 * 3600
	return (now.Unix() + int64(crc32.ChecksumIEEE([]byte(zone))%week)) / week
}

// Delegation is what the parent of a zone was last seen to publish for DNSSEC.
type Delegation struct {
	At     time.Time `json:"at"`
	DS     []string  `json:"ds,omitempty"`
	Cached time.Time `json:"cached,omitzero"` // until when resolvers may have a DS record for our key
}
