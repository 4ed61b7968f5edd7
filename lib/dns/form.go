package dns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// checkForm catches common mistakes in the data of a record of type kind: a URL, port or mask in place of an
// address or host, a name in place of an address, an address of the wrong family, or an MX without its
// preference. The hint shows the corrected record. Other errors are left to the parser.
func checkForm(kind, data string) error {
	isAddress := kind == "A" || kind == "AAAA"
	fields := strings.Fields(data)
	if len(fields) == 0 || !isAddress && !slices.Contains([]string{"CNAME", "DNAME", "MX", "PTR", "SRV"}, kind) {
		return nil
	}
	last := len(fields) - 1
	given := fields[last]
	host, addr := hostOf(strings.TrimSuffix(given, "."))
	name := given
	if host != strings.TrimSuffix(given, ".") {
		name = host + "."
	}
	wrong := func(why string, corrected ...any) error {
		return fault.Hint(fault.Errorf("%s", why), "for example: %s", strings.TrimSpace(fmt.Sprintln(corrected...)))
	}
	switch {
	case isAddress && !addr.IsValid() && endsInLetter().MatchString(host):
		return wrong("expected an address, not a name", "CNAME", name)
	case isAddress && !addr.IsValid() && last == 0:
		return fault.Errorf("it is not an IP address")
	case isAddress && !addr.IsValid():
		return nil
	case isAddress && addr.Is4() != (kind == "A"):
		return wrong("it is in the wrong address family", addressType(addr), addr)
	case isAddress && (name != given || strings.HasSuffix(given, ".")):
		return wrong("expected only an address", kind, addr)
	case kind == "MX" && last == 0:
		return wrong("missing preference before the host name", "MX 10", name)
	case !isAddress && name != given:
		return wrong("expected only a host name", strings.Join(append([]string{kind}, fields[:last]...), " "), name)
	}
	return nil
}

// endsInLetter matches names, as no top-level domain begins with a digit.
var endsInLetter = input.Pattern(`[A-Za-z][^.]*$`)

// hostOf strips scheme, path, port, mask and brackets from text, and returns the host that remains. addr is
// valid if that is an IP address.
func hostOf(text string) (host string, addr netip.Addr) {
	_, rest, isURL := strings.Cut(text, "://")
	if !isURL {
		rest = text
	}
	if isURL || strings.HasSuffix(text, "/") {
		rest, _, _ = strings.Cut(rest, "/")
	}
	if mask, err := netip.ParsePrefix(rest); err == nil {
		return mask.Addr().String(), mask.Addr()
	}
	if port, err := netip.ParseAddrPort(rest); err == nil {
		return port.Addr().String(), port.Addr()
	}
	if addr, err := netip.ParseAddr(strings.Trim(rest, "[]")); err == nil {
		return strings.Trim(rest, "[]"), addr
	}
	if host, port, found := strings.Cut(rest, ":"); found && strings.Trim(port, "0123456789") == "" {
		return host, addr
	}
	return rest, addr
}
