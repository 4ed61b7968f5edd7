package setup

import (
	"cmp"
	"slices"
	"strings"

	"iwx/lib/converge/firewall"
	"iwx/lib/local"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/packages"
)

// nftablesStep installs nft on a new manager, unless the settings turn off all the rules that need it.
func (here *Host) nftablesStep() Step {
	family := host.FamilyOf(here.Root)
	names := family.Packages(host.NFTables)
	return Step{
		what: "install " + strings.Join(names, " "),
		done: func() (bool, error) {
			if here.Identity != nil || here.Sandboxed() || firewall.Installed() {
				return true, nil
			}
			unset, err := here.unsetFirewallKeys()
			return len(unset) == 0 && !here.Config.Cluster.CloseOwnPorts && !here.Config.Mail.BlockDirectSMTP, err
		},
		do: func() error {
			err := packages.Manager{Family: family}.Install(here.Ctx, names...)
			return fault.Hint(err, "%s\nor leave the ports open: iwx-cluster-setup config set %s=false",
				cmp.Or(fault.HintOf(err), "run this again"), strings.Join(firewallKeys(), "=false "))
		},
	}
}

// includeStep has a reload of nftables.service keep iwx's tables.
func (here *Host) includeStep() Step {
	config := firewall.Config{Root: here.Root}
	return Step{
		what: "include iwx's tables in " + config.File(),
		done: func() (bool, error) {
			if here.Identity != nil { // A member's file may be tracked, so the status leaves that to the administrator.
				return true, nil
			}
			lacks, err := config.LacksInclude()
			return !lacks, err
		},
		do: config.Include,
	}
}

// ufwStep has the relays of a new cluster follow ufw. In an existing one, that could shut out visitors who get in today.
func (here *Host) ufwStep() Step {
	const key = "lb.follow_ufw"
	return Step{
		what: "turn on " + key,
		done: func() (bool, error) {
			if here.Identity != nil || here.Sandboxed() {
				return true, nil
			}
			file, err := local.ReadSettings(here.Ctx, here.Paths)
			return err == nil && file.Has(key), err
		},
		do: func() (err error) {
			here.Config, _, err = here.ChangeSettings(here.Ctx, func(file *conf.File) error { return file.Set(key, "true") })
			return err
		},
	}
}

// firewallKeys returns the settings that a new cluster turns on.
func firewallKeys() []string { return []string{"cluster.close_own_ports", "mail.block_direct_smtp"} }

func (here *Host) unsetFirewallKeys() ([]string, error) {
	file, err := local.ReadSettings(here.Ctx, here.Paths)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(firewallKeys(), file.Has), nil
}

// firewallStep turns on the rules of a new cluster, unless the administrator's settings already decide about them. They
// are off by default, because an existing cluster may depend on the open ports.
func (here *Host) firewallStep() Step {
	return Step{
		what: "turn on " + strings.Join(firewallKeys(), " and "),
		done: func() (bool, error) {
			if here.Identity != nil || here.Sandboxed() {
				return true, nil
			}
			unset, err := here.unsetFirewallKeys()
			return len(unset) == 0, err
		},
		do: func() (err error) {
			if err := firewall.CheckKernel(here.Ctx); err != nil {
				here.Warnf("the internal ports stay open, because nftables does not work here: %s; see FIREWALL in iwx-network(7)",
					fault.Message(err))
				return nil
			}
			here.Config, _, err = here.ChangeSettings(here.Ctx, func(file *conf.File) error {
				for _, key := range slices.DeleteFunc(firewallKeys(), file.Has) {
					if err := file.Set(key, "true"); err != nil {
						return err
					}
				}
				return nil
			})
			return err
		},
	}
}
