package firewall

import (
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Every server keeps checking its tables, so this file asks the kernel through netlink(7) instead of starting nft.

// exists reports whether the kernel has the table, even if it is empty.
func (t Table) exists() (bool, error) {
	name := netlink.NewAttributeEncoder()
	name.String(unix.NFTA_TABLE_NAME, string(t))
	answers, err := askKernel(unix.NFT_MSG_GETTABLE, 0, name)
	return len(answers) > 0, err
}

// rules returns the rules of one of the table's chains, in the kernel's encoding, which has their comments as text.
func (t Table) rules(chain string) ([]string, error) {
	names := netlink.NewAttributeEncoder()
	names.String(unix.NFTA_RULE_TABLE, string(t))
	names.String(unix.NFTA_RULE_CHAIN, chain)
	return askKernel(unix.NFT_MSG_GETRULE, netlink.Dump, names)
}

// askKernel sends one request about the family inet, and returns the messages of the answer. There are none if the kernel
// says that the object is missing, or has no nftables.
func askKernel(request netlink.HeaderType, flags netlink.HeaderFlags, attributes *netlink.AttributeEncoder) ([]string, error) {
	encoded, err := attributes.Encode()
	if err != nil {
		return nil, err
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the tables of nftables: %w", err)
	}
	defer conn.Close()
	family := []byte{unix.NFPROTO_INET, unix.NFNETLINK_V0, 0, 0} // struct nfgenmsg
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | request, Flags: netlink.Request | flags},
		Data:   append(family, encoded...),
	})
	const unknownSubsystem = unix.EINVAL
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unknownSubsystem) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the tables of nftables: %w", err)
	}
	var answers []string
	for _, message := range messages {
		answers = append(answers, string(message.Data))
	}
	return answers, nil
}
