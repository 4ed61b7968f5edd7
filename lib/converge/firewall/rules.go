package firewall

import (
	"encoding/binary"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// rules returns the rules of one of the table's chains, in the kernel's encoding, which has their comments as text. A
// missing table or chain has none. Every server keeps asking for them, so this does not start nft.
func (t Table) rules(chain string) (rules []string, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	defer unix.Close(fd)
	body := []byte{unix.NFPROTO_INET, unix.NFNETLINK_V0, 0, 0} // struct nfgenmsg
	body = appendAttribute(body, unix.NFTA_RULE_TABLE, string(t))
	body = appendAttribute(body, unix.NFTA_RULE_CHAIN, chain)
	header, err := binary.Append(nil, binary.NativeEndian, unix.NlMsghdr{
		Len:   uint32(unix.SizeofNlMsghdr + len(body)),
		Type:  unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE,
		Flags: unix.NLM_F_REQUEST | unix.NLM_F_DUMP,
	})
	if err != nil {
		return nil, err
	}
	err = sockets.Dump(fd, slices.Concat(header, body), make([]byte, 32<<10), func(rule []byte) error {
		rules = append(rules, string(rule))
		return nil
	})
	return rules, err
}

// HasRules reports whether a chain of the table exists, and is not empty.
func (t Table) HasRules(chain string) bool {
	rules, _ := t.rules(chain) // Rules that cannot be read count as missing.
	return len(rules) > 0
}

// appendAttribute adds a text to a netlink message, with its terminator and padding.
func appendAttribute(message []byte, kind uint16, text string) []byte {
	message = binary.NativeEndian.AppendUint16(message, uint16(unix.SizeofNlAttr+len(text)+1))
	message = binary.NativeEndian.AppendUint16(message, kind)
	message = append(message, text...)
	zeros := unix.NLA_ALIGNTO - len(text)%unix.NLA_ALIGNTO
	return append(message, make([]byte, zeros)...)
}
