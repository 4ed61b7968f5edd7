package bind

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"iwx/lib/dns/dnsitem"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
)

// A signed zone's file has the zone as it is rendered, and then what dnssec-signzone(1) adds to it. named serves that
// like any other file. So there are no journals or key states that a takeover would have to carry: the key is enough.

// Signer has the key of a signed zone.
type Signer struct {
	DNSKEY  string // the data of that record
	Tag     uint16
	Private string // as in a file Kname.private
	Week    int64  // the zone is signed again when this changes
}

// Validity is how long signatures last. That is a week until they are replaced, plus more than the four weeks for which
// secondaries serve a zone without the manager.
const Validity = 45 * 24 * time.Hour

// The line before the signatures, and the layout of the time in it.
const (
	signedMark = "; signatures, which expire at "
	signedTime = "20060102150405"
)

// sign appends the signatures to the zone files that are about to be written. It returns the zones that cannot be signed.
func (s *Server) sign(ctx context.Context, p *fileChanges) (Refused, error) {
	refused := Refused{}
	for i := range p.write {
		w := &p.write[i]
		if w.signer == nil {
			continue
		}
		signatures, err := s.signatures(ctx, w.zone, w.text, w.signer)
		if failure, is := errors.AsType[*programError](err); is && !failure.killed() {
			refused[w.zone] = "dnssec-signzone: " + failure.Error()
		} else if err != nil {
			return nil, fault.Errorf("sign zone %s with dnssec-signzone: %w", w.zone, err)
		}
		w.text += signatures
	}
	return refused, nil
}

// signatures returns what has to follow a zone's text to make it a signed zone, with NSEC3 as RFC 9276 recommends.
func (s *Server) signatures(ctx context.Context, zone, text string, key *Signer) (string, error) {
	dir, err := os.MkdirTemp(s.dir, ".iwx-check-*")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	keyFile := fmt.Sprintf("K%s.+013+%05d", strings.ReplaceAll(zone, "/", "%2F"), key.Tag)
	for name, content := range map[string]string{"zone": text, keyFile + ".key": zone + ". IN DNSKEY " + key.DNSKEY + "\n", keyFile + ".private": key.Private} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			return "", err
		}
	}
	const slowClocks = 24 * time.Hour
	begin, end := s.Now().UTC().Add(-slowClocks).Format(signedTime), s.Now().UTC().Add(Validity).Format(signedTime)
	// -P accepts the keys of a former signer, which a zone keeps while it moves in.
	out, err := s.Command(ctx, "dnssec-signzone", "-D", "-P", "-z", "-3", "-", "-H", "0", "-O", "full", "-s", begin, "-e", end,
		"-K", dir, "-d", dir, "-o", zone+".", "-f", "-", filepath.Join(dir, "zone"), filepath.Join(dir, keyFile))
	return signedMark + end + "\n" + string(out), err
}

// SignedUntil returns when the signatures in a zone's file expire, and whether the file exists. The time is zero if the
// file has none.
func (s *Server) SignedUntil(zone string) (until time.Time, exists bool) {
	text, _ := atomicfile.ReadText(s.zoneFile(zone)) // The check of the profile reports an error.
	_, rest, _ := strings.Cut(text, "\n"+signedMark)
	until, _ = time.Parse(signedTime, rest[:min(len(rest), len(signedTime))])
	return until, text != ""
}

// ServesSigned reports whether the name server at an address answers with a valid signature by a key, given as the data
// of its DNSKEY record.
func (s *Server) ServesSigned(ctx context.Context, addr netip.Addr, zone, dnskey string) (bool, error) {
	key, err := dns.NewRR(zone + ". DNSKEY " + dnskey)
	if err != nil {
		return false, err
	}
	c, err := s.dial(ctx, addr, dnsitem.Key{})
	if err != nil {
		return false, err
	}
	defer c.Close()
	query := new(dns.Msg).SetQuestion(zone+".", dns.TypeDNSKEY).SetEdns0(1232, true)
	answer, _, err := (&dns.Client{Timeout: askLimit}).ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: c.Conn})
	if err != nil {
		return false, err
	}
	keys := slices.DeleteFunc(slices.Clone(answer.Answer), func(rr dns.RR) bool { return rr.Header().Rrtype != dns.TypeDNSKEY })
	return slices.ContainsFunc(answer.Answer, func(rr dns.RR) bool {
		signature, is := rr.(*dns.RRSIG)
		return is && signature.ValidityPeriod(s.Now()) && signature.Verify(key.(*dns.DNSKEY), keys) == nil
	}), nil
}
