package database

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
)

// CheckVerification fails if the settings name a server on another machine, and its login file leaves open whether to
// verify the certificate. Whoever intercepted a connection would get the administrator's password and all dumps.
func CheckVerification(root string, settings conf.Database) error {
	name, _ := settings.Endpoint()
	addr, _ := netip.ParseAddr(name) // A host name is not a loopback address.
	if settings.Login == "" || name == "localhost" || addr.IsLoopback() {
		return nil
	}
	text, err := os.ReadFile(filepath.Join("/", root, settings.Login))
	if err != nil {
		return fault.New(fault.Usage, "database.login: %w", err)
	}
	if slices.ContainsFunc(tlsOptions(string(text)), decidesVerification) {
		return nil
	}
	return fault.Hint(fault.New(fault.Usage, "%s does not say how to verify the certificate of database server %s", settings.Login, name),
		"add ssl-verify-server-cert and ssl-ca=FILE to its [client] section; or, on a network that you trust, %s", optionalTLS)
}

// decidesVerification reports whether an option turns verification on or off. With ssl-ca alone, only clients since
// MariaDB 11.4 verify.
func decidesVerification(option string) bool {
	option = strings.ReplaceAll(option, "_", "-")
	return strings.Contains(option, "ssl-verify-server-cert") || strings.Contains(option, "ssl-fp=")
}
