package setup

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/command"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/systemd"
)

// Change is a change of one setting.
type Change struct {
	Key   string
	Value *string // as typed; nil restores the default
}

// perServer reports whether each server has its own value of a key. The manager's value of any other applies to all.
func perServer(key string) bool {
	found, err := conf.Find(key)
	return err == nil && found.Scope == conf.ScopeServer
}

// ofSited reports whether iwx-sited reads a key.
func ofSited(key string) bool { return key == "site.memory_percent" || key == "site.idle_stop" }

// inTemplates reports whether a key is rendered into the configuration of sites.
func inTemplates(key string) bool {
	return strings.HasPrefix(key, "php.") || slices.Contains([]string{"lb.cdn", "site.memory", "site.cpu_percent", "site.tasks", "site.database_connections"}, key)
}

// Configure makes all of the changes in iwx.toml or none, and applies them. It applies them even if the file already
// has them, so repeating it completes an interrupted run. With dryRun, it only checks them. announce,
// which may be nil, gets the new settings before they are saved.
func (here *Host) Configure(changes []Change, dryRun bool, announce func(conf.Config) error) (err error) {
	changed := false
	err = here.checkChanges(changes, dryRun)
	if err == nil && announce != nil {
		err = announce(here.Config)
	}
	if err == nil && !dryRun {
		here.Config, changed, err = here.ChangeSettings(here.Ctx, func(f *conf.File) error { return here.edit(f, changes) })
	}
	if problems := conf.Problems(nil); errors.As(err, &problems) {
		for i := range problems { // the lines are those of a text that was not written
			problems[i].Line = 0
		}
		return fault.Hint(fault.WithCode(problems, fault.Usage), "nothing was changed; settings that depend on each other can be set together: config set KEY=VALUE KEY=VALUE")
	} else if err != nil {
		return err
	}
	keys := lists.Map(changes, func(c Change) string { return c.Key })
	if err := here.Config.DNS.CheckTransfers(); err != nil {
		here.Warnf("%s", err)
	}
	if dryRun {
		here.Notef("%s can be set; nothing was changed", strings.Join(keys, ", "))
		return nil
	}
	if changed {
		here.Notef("changed %s", strings.Join(keys, ", "))
	} else {
		here.Notef("%s: nothing to change", strings.Join(keys, ", "))
	}
	if slices.ContainsFunc(keys, ofSited) && here.HasSystemd() {
		if err := systemd.Do(here.Ctx, "try-reload-or-restart", "iwx-sited.service"); err != nil {
			return err
		}
	}
	if here.Identity == nil || !here.IsManager() {
		return nil
	}
	if i := slices.IndexFunc(keys, perServer); i >= 0 {
		here.Notef("hint: %s applies to this server only; for the nodes: iwx-queue add --baseline -- iwx-cluster-setup config ...", keys[i])
	}
	if slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, "metrics.") }) && here.HasSystemd() {
		err = here.restartMetrics()
	}
	if slices.ContainsFunc(keys, inTemplates) {
		err = errors.Join(err, here.applyTemplates())
	}
	if err != nil && here.Ctx.Err() == nil {
		return fault.Hint(err, "the setting is saved, but not in effect everywhere; fix the cause and run this again")
	}
	return err
}

// checkChanges tries the changes on a copy of the settings. If they move a cluster to other external storage, it tests
// that as setup would, since all servers mount it as soon as the file is saved.
func (here *Host) checkChanges(changes []Change, dryRun bool) error {
	f, err := local.ReadSettings(here.Ctx, here.Paths)
	if err != nil {
		return err
	}
	before, invalid := f.Config()
	if err := here.edit(f, changes); err != nil {
		return err
	}
	if here.Config, err = f.Config(); err != nil {
		return err
	}
	if invalid == nil && !reflect.DeepEqual(here.Config.Database, before.Database) {
		if err := database.CheckVerification(here.Root, here.Config.Database); err != nil {
			return err
		}
	}
	old, storage := before.Storage, here.Config.Storage
	old.Delegations = storage.Delegations
	moves := invalid == nil && storage.Server != "" && !reflect.DeepEqual(old, storage)
	if !moves || here.Identity == nil || !here.IsManager() || here.Sandboxed() {
		return nil
	}
	return here.testStorage(dryRun || old.Server != "")
}

func (here *Host) edit(f *conf.File, changes []Change) error {
	for _, c := range changes {
		var err error
		if c.Value == nil {
			err = f.Unset(c.Key)
		} else {
			err = f.Set(c.Key, *c.Value)
		}
		switch {
		case err != nil:
			return err
		case here.Identity == nil || c.Value == nil:
		case !here.IsManager() && !perServer(c.Key):
			return here.CheckManager(c.Key + " only takes effect on the manager")
		case c.Key == "cluster.port":
			if config, err := f.Config(); err == nil && config.Cluster.Port != int(here.Identity.Manager.Port()) {
				return fault.Hint(fault.New(fault.Failed, "cluster.port: the nodes connect to port %d", here.Identity.Manager.Port()),
					"move them first: iwx-cluster-setup quorum-ip %s --port %d", here.Identity.Manager.Addr(), config.Cluster.Port)
			}
		}
	}
	return nil
}

// restartMetrics runs iwx-metrics with the current settings, or stops it if they give it nothing to do.
func (here *Host) restartMetrics() error {
	const unit = local.MetricsUnit
	if m := here.Config.Metrics; m.Listen == "" && m.Textfile == "" {
		return systemd.DisableNow(here.Ctx, unit)
	}
	if err := systemd.Do(here.Ctx, "restart", unit); err != nil {
		return err
	}
	return systemd.Do(here.Ctx, "enable", unit)
}

// applyTemplates regenerates the configuration of all sites. It runs iwx-site, whose code would add megabytes to
// this tool.
func (here *Host) applyTemplates() error {
	sites, err := here.Store.Sites(here.Ctx)
	if err != nil {
		return err
	}
	templates := lists.Map(state.PresentSites(sites), func(s *site.Site) string { return s.Template })
	for _, name := range lists.Unique(templates) {
		done := here.AnnounceIfSlow("apply template " + name + " to its sites")
		out, err := command.Messages(command.Tool(here.Ctx, here.Root, "iwx-site", "template", "apply", name))
		done()
		for line := range strings.Lines(out) {
			here.Notef("%s", strings.TrimSuffix(line, "\n"))
		}
		if err != nil {
			return fault.New(fault.Failed, "iwx-site template apply %s: %w", name, err)
		}
	}
	return nil
}
