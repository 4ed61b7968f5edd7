package pushes

import (
	"context"
	"maps"

	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/queue"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// ListedRule is a rule as iwx-queue tracked shows it. A path that is only excepted for some servers has the options of the
// rule above it.
type ListedRule struct {
	queue.Rule
	Files       int      // the files and links that it owns
	Except      []string // the names of the servers that keep their own version, or "all"
	IsSensitive bool
}

// ListRules returns the rules and the exceptions, in the order of their paths.
func ListRules(ctx context.Context, server *local.Server) ([]ListedRule, error) {
	set, err := tracked.Load(ctx, server)
	if err == nil && set.History.NeedsAdoption {
		set, err = tracked.Open(ctx, server)
	}
	if err != nil {
		return nil, err
	}
	names, err := server.NodeNames(ctx)
	if err != nil {
		return nil, err
	}
	secretPaths, err := server.Store.SecretPaths(ctx)
	if err != nil {
		return nil, err
	}

	rules := maps.Clone(set.Rules)
	for path := range set.Exceptions {
		rule := set.Rules.Owner(path)
		rule.Path, rule.Off = path, set.Rules[path].Off
		rules[path] = rule
	}
	files := map[string]int{}
	for path, row := range set.Files {
		if row.Kind == queue.ItemFile || row.Kind == queue.ItemLink {
			files[rules.Owner(path).Path]++
		}
	}
	secret := host.NewPathSet(secretPaths)
	return lists.Map(rules.Sorted(), func(rule queue.Rule) ListedRule {
		listed := ListedRule{Rule: rule, Files: files[rule.Path], IsSensitive: secret.Covers(rule.Path)}
		listed.Except = lists.Unique(lists.Map(set.Exceptions[rule.Path], func(id string) string { return names[id] }))
		if rule.Off {
			listed.Except = []string{"all"}
		}
		return listed
	}), nil
}
