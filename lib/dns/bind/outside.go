package bind

import (
	"cmp"
	"context"
	"encoding/base64"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/wait"
)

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

// CheckOutside fails if a secondary outside the cluster does not answer, has an old version of a zone, or has none of
// them. It compares as many zones as it can within askLimit, beginning with those that changed last.
func (s *Server) CheckOutside(ctx context.Context, addr netip.Addr) error {
	const transferTime = time.Minute
	here, err := s.dial(ctx, s.Address, Key{})
	if err != nil { // The check of this server's own profile reports that.
		return nil
	}
	defer here.Close()
	there, err := s.dial(ctx, addr, Key{})
	if err != nil {
		return fault.Errorf("the secondary does not answer: %w", err)
	}
	defer there.Close()
	files, _ := filepath.Glob(s.zoneFile("*"))
	changed := map[string]time.Time{}
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && file != s.zoneFile(Catalog) && wait.Since(info.ModTime(), s.Now()) > transferTime {
			changed[strings.ReplaceAll(strings.TrimSuffix(info.Name(), zoneSuffix), "%", "/")] = info.ModTime()
		}
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	var lacks error
	hasAny := false
	for _, zone := range slices.SortedFunc(maps.Keys(changed), func(a, b string) int { return changed[b].Compare(changed[a]) }) {
		newest, err := here.serial(ctx, zone)
		if err != nil {
			continue
		}
		has, err := there.serial(ctx, zone)
		if err == nil && serialBefore(has, newest) {
			return fault.Errorf("the secondary has serial %d of zone %s instead of %d", has, zone, newest)
		}
		hasAny, lacks = hasAny || err == nil, cmp.Or(lacks, err)
	}
	if hasAny {
		return nil
	}
	return fault.Wrap(lacks, "the secondary has none of the zones")
}
