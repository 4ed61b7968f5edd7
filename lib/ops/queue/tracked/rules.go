package tracked

import (
	"iwx/lib/queue"
	"iwx/lib/sys/host"
)

// SetRule adds or replaces a rule, and returns those that have changed. The rules below it follow in every option that
// they had in common with it, so that a file with a mode of its own still gets the directory's check and reload.
func SetRule(rules queue.Rules, rule queue.Rule) (changed []queue.Rule) {
	old := rules.Owner(rule.Path)
	for path, inner := range rules {
		if path == rule.Path || inner.Off || !host.Within(path, rule.Path) {
			continue
		}
		if followed := follow(inner, old, rule); followed != inner {
			rules[path], changed = followed, append(changed, followed)
		}
	}
	rules[rule.Path] = rule
	return append(changed, rule)
}

// follow returns an inner rule after the outer one has changed.
func follow(inner, before, after queue.Rule) queue.Rule {
	if inner.Check == before.Check && inner.Reload == before.Reload {
		pass(&inner.NodesOnly, before.NodesOnly, after.NodesOnly)
	}
	if inner.Reload == before.Reload {
		pass(&inner.IfChanged, before.IfChanged, after.IfChanged)
	}
	pass(&inner.Check, before.Check, after.Check)
	pass(&inner.Reload, before.Reload, after.Reload)
	pass(&inner.Mode, before.Mode, after.Mode)
	pass(&inner.Owner, before.Owner, after.Owner)
	pass(&inner.Delete, before.Delete, after.Delete)
	pass(&inner.Follow, before.Follow, after.Follow)
	pass(&inner.Rolling, before.Rolling, after.Rolling)
	pass(&inner.Timeout, before.Timeout, after.Timeout)
	return inner
}

func pass[T comparable](option *T, before, after T) {
	if *option == before {
		*option = after
	}
}
