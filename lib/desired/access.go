package desired

import (
	"context"
	"net"

	"iwx/lib/converge"
	"iwx/lib/local"
	"iwx/lib/site/sftp"
	"iwx/lib/site/siteitem"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
)

// addLocalhost has a server forward the sites' connections for localhost to the database server.
func (c *Cluster) addLocalhost(profile *items) {
	if c.Config.Database.Server != "" {
		profile.add(converge.Make(siteitem.KindLocalhost, "database", net.JoinHostPort(c.Config.Database.Endpoint())))
	}
}

// addPasswords lets the users of sites log in with their passwords, if the settings allow that.
func (c *Cluster) addPasswords(profile *items) {
	if c.Config.Site.SFTPPasswords {
		profile.add(converge.Item{Kind: siteitem.KindPasswords, Name: "sites"}, nil)
	}
}

// passwordApplier is the converge.Applier of siteitem.KindPasswords.
type passwordApplier struct{ *local.Server }

func (a passwordApplier) Check(context.Context, converge.Item) (change string, err error) {
	if allowed, err := sftp.PasswordsAllowed(a.Root); allowed || err != nil {
		return "", err
	}
	return "let site users log in with their passwords", nil
}

func (a passwordApplier) Apply(ctx context.Context, _ converge.Item) error { return a.allow(ctx, true) }
func (a passwordApplier) Remove(ctx context.Context, _ converge.Item) error {
	return a.allow(ctx, false)
}

func (a passwordApplier) allow(ctx context.Context, allowed bool) error {
	lock, err := daemon.WaitLock(ctx, a.SiteLock, lockWait, "changing sites")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := sftp.AllowPasswords(a.Root, allowed); err != nil {
		return err
	}
	here, err := a.Store.SitesWithKeys(ctx)
	if err != nil {
		return err
	}
	_, err = sftp.Put(ctx, a.Root, state.Specs(here)) // iwx-site check repeats its warning
	return err
}
