package firewall

import (
	"encoding/binary"
	"slices"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/sockets"
)

// Every server keeps checking its tables, so this file asks the kernel through netlink(7) instead of starting nft. What
// cannot be read counts as missing, as it is on a server without nftables.

// exists reports whether the kernel has the table, even if it is empty.
func (t Table) exists() bool {
	name := appendAttribute(nil, unix.NFTA_TABLE_NAME, string(t))
	return len(askKernel(unix.NFT_MSG_GETTABLE, unix.NLM_F_ACK, name)) > 0
}

// rules returns the rules of one of the table's chains, in the kernel's encoding, which has their comments as text.
func (t Table) rules(chain string) []string {
	names := appendAttribute(nil, unix.NFTA_RULE_TABLE, string(t))
	names = appendAttribute(names, unix.NFTA_RULE_CHAIN, chain)
	return askKernel(unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP, names)
}

// HasRules reports whether a chain of the table exists, and is not empty.
func (t Table) HasRules(chain string) bool { return len(t.rules(chain)) > 0 }

// askKernel sends one request about the family inet, and returns the messages of the answer.
func askKernel(request, flags uint16, attributes []byte) (answers []string) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil
	}
	defer unix.Close(fd)
	family := []byte{unix.NFPROTO_INET, unix.NFNETLINK_V0, 0, 0}        // struct nfgenmsg
	header, _ := binary.Append(nil, binary.NativeEndian, unix.NlMsghdr{ // It has a fixed size.
		Len:   uint32(unix.SizeofNlMsghdr + len(family) + len(attributes)),
		Type:  unix.NFNL_SUBSYS_NFTABLES<<8 | request,
		Flags: unix.NLM_F_REQUEST | flags,
	})
	_ = sockets.Dump(fd, slices.Concat(header, family, attributes), make([]byte, 32<<10), func(answer []byte) error {
		answers = append(answers, string(answer))
		return nil
	})
	return answers
}

// appendAttribute adds a text to a netlink message, with its terminator and padding.
func appendAttribute(message []byte, kind uint16, text string) []byte {
	message = binary.NativeEndian.AppendUint16(message, uint16(unix.SizeofNlAttr+len(text)+1))
	message = binary.NativeEndian.AppendUint16(message, kind)
	message = append(message, text...)
	zeros := unix.NLA_ALIGNTO - len(text)%unix.NLA_ALIGNTO
	return append(message, make([]byte, zeros)...)
}
