// Package dnsitem declares the item of a profile that makes a server serve the cluster's zones, and the keys and peers
// of zone transfers. Package desired fills them in, and package bind applies them.
package dnsitem

import (
	"encoding/base64"
	"net/netip"
	"regexp"
	"strings"

	"iwx/lib/sys/fault"
)

// Kind is the kind of the item with which a server serves the cluster's zones.
const Kind = "dns"

// Secondary is the content of a node's item. It describes how a node's BIND follows the manager's.
type Secondary struct {
	Primaries []netip.Addr `json:"primaries"` // addresses of the manager
	Key
}

// Peer is a name server that follows the manager.
type Peer struct {
	Addr netip.Addr
	Key  Key
}

// KeyName is the name of the manager's own key.
const KeyName = "iwx"

// Key signs transfers and notifies with hmac-sha256. An attacker who has the key of a node can act as
// the manager to that node, and to no other.
type Key struct {
	Name   string `json:"key_name,omitempty"` // "" from an earlier version, and for it: KeyName
	Secret string `json:"key"`                // base64; shown nowhere
}

// ParseKey reads a TSIG key in the format that tsig-keygen(8) prints. Errors do not contain the secret.
func ParseKey(text []byte) (Key, error) {
	find := func(word string) string {
		match := regexp.MustCompile(`(?m)^[^#/\n]*\b` + word + `\s+"?([^\s";{]+)`).FindSubmatch(text)
		if match == nil {
			return ""
		}
		return string(match[1])
	}
	key := Key{Name: strings.ToLower(strings.TrimSuffix(find("key"), ".")), Secret: find("secret")}
	_, err := base64.StdEncoding.DecodeString(key.Secret)
	switch algorithm := find("algorithm"); {
	case err != nil || key.Secret == "" || !regexp.MustCompile(`^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$`).MatchString(key.Name):
		err = fault.New(fault.Failed, `expected key "NAME" { algorithm hmac-sha256; secret "BASE64"; };`)
	case !strings.EqualFold(algorithm, "hmac-sha256"):
		err = fault.New(fault.Failed, "the algorithm is %.40q, but must be hmac-sha256", algorithm)
	case key.Name == KeyName || strings.HasSuffix(key.Name, "."+KeyName):
		err = fault.New(fault.Failed, "the name %s is reserved for the cluster's own keys", key.Name)
	default:
		return key, nil
	}
	return Key{}, fault.Hint(err, "create a key: tsig-keygen transfer.example.org")
}
