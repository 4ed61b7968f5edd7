package cli

import (
	"errors"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"
)

// addUniformFlags lets scripts pass the same flags to all verbs: every verb that changes something accepts -y, and
// every verb with --wait-timeout accepts --wait. A verb declares these flags itself only if they make a difference to
// it. All other verbs get a hidden flag here.
//
// No verb can read a flag that is added here. So -y cannot answer a question that its verb did not mean it to, such
// as whether a manager is powered off.
func addUniformFlags(parser *kong.Kong) error {
	for _, verb := range parser.Model.Leaves(false) {
		if !onlyReads(verb) && !isDaemon(verb) && ownFlag(verb, "yes") == nil {
			verb.Flags = append(verb.Flags, ignoredFlag("yes", 'y'))
		}
		if ownFlag(verb, "wait-timeout") != nil && ownFlag(verb, "wait") == nil {
			addWait(verb)
		}
	}
	return nil
}

// addWait adds --wait to a verb that waits by default. If the verb has --no-wait, the two exclude each other.
func addWait(verb *kong.Node) {
	wait := ignoredFlag("wait", 0)
	wait.Mapper = alwaysOn{}
	verb.Flags = append(verb.Flags, wait)
	if noWait := ownFlag(verb, "no-wait"); noWait != nil {
		wait.Xor = append(wait.Xor, "wait")
		noWait.Xor = append(noWait.Xor, "wait")
	}
}

// alwaysOn reads a switch that cannot be turned off, and refuses a value for it instead of ignoring that.
type alwaysOn struct{}

func (alwaysOn) IsBool() bool { return true }

func (alwaysOn) Decode(ctx *kong.DecodeContext, _ reflect.Value) error {
	if ctx.Scan.Peek().Type == kong.FlagValueToken && ctx.Scan.Pop().Value != "true" {
		return errors.New("this verb waits by default, and the flag takes no value")
	}
	return nil
}

// ignoredFlag returns a hidden switch whose value is stored outside the verb.
func ignoredFlag(name string, short rune) *kong.Flag {
	target := reflect.ValueOf(new(bool)).Elem()
	value := &kong.Value{
		Name:         name,
		Tag:          &kong.Tag{},
		Target:       target,
		DefaultValue: reflect.ValueOf(false),
		Mapper:       kong.NewRegistry().RegisterDefaults().ForValue(target),
	}
	value.Flag = &kong.Flag{Value: value, Short: short, Hidden: true}
	return value.Flag
}

// ownFlag returns the flag of the verb that has this name or alias, or nil.
func ownFlag(verb *kong.Node, name string) *kong.Flag {
	for _, flag := range verb.Flags {
		if flag.Name == name || slices.Contains(flag.Aliases, name) {
			return flag
		}
	}
	return nil
}
