package firewall

import (
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Every server keeps checking its tables, so this file asks the kernel through netlink(7) instead of starting nft. What
// cannot be read counts as missing, as it is on a server without nftables.

// exists reports whether the kernel has the table, even if it is empty.
func (t Table) exists() bool {
	name := netlink.NewAttributeEncoder()
	name.String(unix.NFTA_TABLE_NAME, string(t))
	return len(askKernel(unix.NFT_MSG_GETTABLE, 0, name)) > 0
}

// rules returns the rules of one of the table's chains, in the kernel's encoding, which has their comments as text.
func (t Table) rules(chain string) []string {
	names := netlink.NewAttributeEncoder()
	names.String(unix.NFTA_RULE_TABLE, string(t))
	names.String(unix.NFTA_RULE_CHAIN, chain)
	return askKernel(unix.NFT_MSG_GETRULE, netlink.Dump, names)
}

// askKernel sends one request about the family inet, and returns the messages of the answer.
func askKernel(request netlink.HeaderType, flags netlink.HeaderFlags, attributes *netlink.AttributeEncoder) (answers []string) {
	encoded, err := attributes.Encode()
	if err != nil {
		return nil
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil
	}
	defer conn.Close()
	family := []byte{unix.NFPROTO_INET, unix.NFNETLINK_V0, 0, 0} // struct nfgenmsg
	messages, _ := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | request, Flags: netlink.Request | flags},
		Data:   append(family, encoded...),
	})
	for _, message := range messages {
		answers = append(answers, string(message.Data))
	}
	return answers
}
