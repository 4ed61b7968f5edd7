package setuptool

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/desired"
	"iwx/lib/desired/zonestate"
	"iwx/lib/local"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

type configVerbs struct {
	Get   configGetVerb   `cmd:"" journal:"no" help:"Print the value of a setting."`
	Set   configSetVerb   `cmd:"" help:"Change settings and apply them."`
	Unset configUnsetVerb `cmd:"" help:"Reset settings to their defaults."`
	List  configListVerb  `cmd:"" journal:"no" help:"List the settings."`
}

type configGetVerb struct {
	Key string `arg:"" complete:"key" help:"Key, such as backup.repository."`
}

// Run prints the value in effect, without quotes. A list has one item per line.
func (v *configGetVerb) Run(c *cli.Context) error {
	if _, err := conf.Find(v.Key); err != nil {
		return err
	}
	config, err := conf.Load(c, host.At(c.Root).Config)
	if err != nil {
		return err
	}
	for _, word := range words(conf.Values(config)[v.Key]) {
		if err := c.PrintFile(word + "\n"); err != nil {
			return err
		}
	}
	return nil
}

// words returns a value of conf.Values as config set takes it.
func words(value any) []string {
	switch v := value.(type) {
	case []string:
		return v
	case time.Duration:
		return []string{human.Duration(v)}
	}
	return []string{fmt.Sprint(value)}
}

type configSetVerb struct {
	Settings []string `arg:"" name:"key=value" sep:"none" empty:"" complete:"setting" help:"Settings to change, as KEY=VALUE or KEY VALUE."`
	DryRun   bool     `help:"Check the values and test new storage, but change nothing."`
}

// Run changes all of the settings or none.
func (v *configSetVerb) Run(c *cli.Context) error {
	changes, unfinished := parseSettings(v.Settings)
	if unfinished != nil {
		if _, err := conf.Find(*unfinished); err != nil {
			return err
		}
		return fault.Hint(fault.New(fault.Usage, "%s: missing value", *unfinished), "iwx-cluster-setup config set %s=VALUE", *unfinished)
	}
	return configure(c, changes, v.DryRun)
}

// Secrets returns what logs must not show. Any free text may hold a password, so only numbers, durations and choices
// are public. An unknown key may be part of a value that was not quoted.
func (v *configSetVerb) Secrets() (secrets []string) {
	changes, unfinished := parseSettings(v.Settings)
	if unfinished != nil {
		secrets = append(secrets, *unfinished)
	}
	for _, change := range changes {
		if k, err := conf.Find(change.Key); err != nil {
			secrets = append(secrets, change.Key, *change.Value)
		} else if k.Type != "integer" && k.Type != "duration" && k.Choices() == nil {
			secrets = append(secrets, *change.Value)
		}
	}
	return secrets
}

// parseSettings reads the arguments of config set. unfinished is a last key without a value.
func parseSettings(args []string) (changes []setup.Change, unfinished *string) {
	for ; len(args) > 0; args = args[1:] {
		key, value, joined := strings.Cut(args[0], "=")
		if !joined {
			if len(args) > 2 && args[1] == "=" { // as in the file
				args = args[1:]
			}
			if args = args[1:]; len(args) == 0 {
				return changes, &key
			}
			value = args[0]
		}
		changes = append(changes, setup.Change{Key: key, Value: &value})
	}
	return changes, nil
}

type configUnsetVerb struct {
	Keys []string `arg:"" name:"key" complete:"key" help:"Keys to remove from iwx.toml."`
}

// Run removes the keys from the file.
func (v *configUnsetVerb) Run(c *cli.Context) error {
	return configure(c, lists.Map(v.Keys, func(key string) setup.Change { return setup.Change{Key: key} }), false)
}

func configure(c *cli.Context, changes []setup.Change, dryRun bool) error {
	here, err := setup.Open(c, local.At(c))
	if err != nil {
		return err
	}
	manager, err := local.OpenManager(c, "")
	if err != nil { // Only a manager has zones to report on.
		return here.Configure(changes, dryRun, nil)
	}
	watch := zonestate.WatchCluster(c, manager)
	announce := func(future conf.Config) error {
		if future.Cluster.PublicAddresses == manager.Config.Cluster.PublicAddresses && future.LB.SharePorts == manager.Config.LB.SharePorts {
			return nil
		}
		return zonestate.Announce(c, manager, func(cluster *desired.Cluster) error {
			cluster.Config = future
			return nil
		})
	}
	if err = here.Configure(changes, dryRun, announce); err != nil {
		return err
	}
	if manager.Config, err = conf.Load(c, manager.Paths.Config); err == nil {
		watch.Report(c)
	}
	return err
}

type configListVerb struct {
	Changed bool `help:"Only list settings that differ from their defaults."`
	cli.Output
}

// Run lists the values in effect.
func (v *configListVerb) Run(c *cli.Context) error {
	config, err := conf.Load(c, host.At(c.Root).Config)
	if err != nil {
		return err
	}
	values, defaults := conf.Values(config), conf.Values(conf.Default())
	keys := slices.DeleteFunc(conf.Keys(), func(k conf.Key) bool {
		return v.Changed && slices.Equal(words(values[k.Name]), words(defaults[k.Name]))
	})
	from := func(values map[string]any) func(conf.Key) any {
		return func(k conf.Key) any { return strings.Join(words(values[k.Name]), ",") }
	}
	return cli.Table[conf.Key]{Singular: "setting", Plural: "settings", Columns: []cli.Column[conf.Key]{
		{Name: "key", Value: func(k conf.Key) any { return k.Name }},
		{Name: "value", Wrap: true, Value: from(values)},
		{Name: "default", Truncate: true, Value: from(defaults)},
		{Name: "description", Detail: true, Value: func(k conf.Key) any { return k.Description() }},
	}}.Write(c, v.Output, keys)
}

// completeKeys returns all keys, each with the first sentence of its description.
func completeKeys() (list []cli.Candidate) {
	for _, k := range conf.Keys() {
		help, _, _ := strings.Cut(k.Doc, ". ")
		list = append(list, cli.Candidate{Value: k.Name, Help: strings.TrimSuffix(help, ".")})
	}
	return list
}

// completeSetting completes the last word of config set: a key, or its value in either form.
func completeSetting(c *cli.Context) (list []cli.Candidate) {
	name, _, joined := strings.Cut(c.Args[len(c.Args)-1], "=")
	prefix := name + "="
	if _, key := parseSettings(c.Positional); key != nil {
		name, prefix = *key, ""
	} else if !joined {
		return completeKeys()
	}
	k, err := conf.Find(name)
	if err != nil {
		return nil
	}
	values := k.Choices()
	if config, err := conf.Load(c, host.At(c.Root).Config); err == nil && values == nil {
		values = []string{strings.Join(words(conf.Values(config)[name]), ",")}
	}
	for _, value := range values {
		if value != "" {
			list = append(list, cli.Candidate{Value: prefix + value})
		}
	}
	return list
}
