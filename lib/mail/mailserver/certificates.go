package mailserver

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/site/vhost"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
)

var certificateName = input.Pattern(`^(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)+$`)

// servedNames returns the names under which clients get each certificate of the directory, by its key there. Those are
// all names that it covers, wildcards too, except the names of another mail domain.
func (b *addressBook) servedNames() map[string][]string {
	served, taken := map[string][]string{}, map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(b.Certificates)) {
		served[key] = []string{key}
		for _, name := range mail.Leaf(b.Certificates[key]).DNSNames {
			name = strings.ToLower(name)
			domain := b.enclosing(name)
			if _, hosted := b.receives[domain]; hosted && domain != b.enclosing(key) {
				continue
			}
			if !taken[name] && b.Certificates[name] == nil && certificateName().MatchString(name) {
				served[key], taken[name] = append(served[key], name), true
			}
		}
	}
	return served
}

// certificateNames returns the file that tells Dovecot which certificate belongs to which name.
func (p Places) certificateNames() string { return filepath.Join(p.Dovecot, "iwx/names.conf") }

// namesConf returns that file. Dovecot 2.3 keeps a copy of the certificate for each section, but takes many names in one.
func (s *server) namesConf(d *mail.Directory) string {
	var text strings.Builder
	served := newAddressBook(d).servedNames()
	for _, key := range slices.Sorted(maps.Keys(served)) {
		if !s.dovecot.New {
			fmt.Fprintf(&text, "local_name %q {\n  ssl_cert = <%s\n  ssl_key = <%[2]s\n}\n", strings.Join(served[key], " "), s.Certificate(key))
			continue
		}
		for _, name := range served[key] {
			fmt.Fprintf(&text, "local_name %s {\n  ssl_server_cert_file = %s\n  ssl_server_key_file = %[2]s\n}\n", name, s.Certificate(key))
		}
	}
	return text.String()
}

// writeCertificates writes the certificates and their names, and reports whether any has changed.
func (s *server) writeCertificates(d *mail.Directory) (changed bool, err error) {
	if _, err := os.Stat(s.Certificate("")); errors.Is(err, fs.ErrNotExist) {
		from := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
		text, err := vhost.SelfSigned([]string{"mail.iwx.invalid"}, from, from.AddDate(100, 0, 0))
		if err == nil {
			err = atomicfile.Write(s.Certificate(""), keyFirst(text), 0o600)
		}
		if err != nil {
			return false, err
		}
	}
	for name, text := range d.Certificates {
		path, text := s.Certificate(name), keyFirst(text)
		if hasContent(path, string(text)) {
			continue
		}
		changed = true
		if err := atomicfile.Write(path, text, 0o600); err != nil {
			return true, err
		}
	}
	text := s.namesConf(d)
	if is, _ := atomicfile.ReadText(s.certificateNames()); is == text {
		return changed, nil
	}
	return true, atomicfile.Write(s.certificateNames(), []byte(text), 0o644)
}

// keyFirst returns a certificate and its key, in PEM, in the order that Postfix needs.
func keyFirst(text []byte) []byte {
	var key, chain []byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			key = pem.EncodeToMemory(block)
		} else {
			chain = append(chain, pem.EncodeToMemory(block)...)
		}
	}
	return append(key, chain...)
}
