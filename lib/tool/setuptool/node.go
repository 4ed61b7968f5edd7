package setuptool

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/converge"
	"iwx/lib/desired"
	"iwx/lib/ops/setup"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

type nodeVerb struct {
	File    string   `arg:"" optional:"" complete:"file" help:"File that holds the token; - for standard input. Without it, the token is asked for."`
	Address ip       `placeholder:"IP" complete:"address" help:"With --root: the server's own address."`
	Ignore  []string `placeholder:"CHECK" complete:"check" help:"Go on although this check fails, here or on the manager."`
	DryRun  bool     `help:"Make the checks, print what would be done, and do nothing."`
}

// Run joins the cluster of the token.
func (v *nodeVerb) Run(c *cli.Context) error {
	if err := checkArgument(v.File); err != nil {
		return err
	}
	here, err := setup.OpenWithFacts(c, v.Address.Addr, netip.Addr{})
	if err != nil {
		return err
	}
	if here.Identity != nil && here.Identity.Role != cluster.RoleNode {
		return fault.Hint(fault.New(fault.Failed, "this server is %s; it cannot become a node", here.Description()),
			"see its setup: iwx-cluster-setup status\nundo that: iwx-cluster-setup reset")
	}
	var token *join.Token // nil: ask for it later
	if v.File != "" {
		text, source, err := c.ReadInput(v.File, maxToken)
		if err != nil {
			return fault.WithCode(err, fault.Failed)
		}
		parsed, err := join.ParseToken(string(text))
		if err != nil {
			return fault.Errorf("%s: %w", source, err)
		}
		token = &parsed
	}

	// A member joins again only if its certificate has expired, is gone or was replaced.
	if here.Identity != nil {
		root, err := here.Keys.Root()
		if err != nil {
			return err
		}
		if token != nil && token.Pin != pki.PinOf(root) {
			return fault.Hint(fault.New(fault.Failed, "this server is %s, and the token is for another cluster, at %s", here.Description(), token.Manager),
				"leave the one before joining the other: iwx-cluster-setup reset")
		}
		contact, err := here.Store.Contact(c)
		if err != nil {
			return err
		}
		if contact.Reason == cluster.RefusedDeleted || contact.Reason == cluster.RefusedClone {
			return fault.Hint(fault.New(fault.Failed, "this server is %s, which the manager refuses: %s", here.Description(), contact.Error), "%s", contact.Hint)
		}
		cert, err := here.Keys.Certificate()
		if err == nil && !c.Now().After(cert.Leaf.NotAfter) && contact.Reason != cluster.RefusedReplaced {
			return v.repeatSetup(here)
		}
	}
	if err := here.RequireChecks(here.PreflightHost(preflight.Node), v.Ignore); err != nil {
		return err
	}
	if v.DryRun {
		return here.PrintJoin(token)
	}
	if token == nil {
		text, err := c.Secret("token")
		if fault.CodeOf(err) == fault.Usage {
			err = fault.Hint(errors.New("no token was given, and there is no terminal to ask on"),
				"from a file: iwx-cluster-setup node FILE\nfrom standard input: iwx-cluster-setup node -")
			return fault.WithCode(err, fault.Usage)
		} else if err != nil {
			return err
		}
		parsed, err := join.ParseToken(text)
		if err != nil {
			return err
		}
		token = &parsed
	}
	return v.join(here, token)
}

// repeatSetup takes the missing steps of the setup on a server that is a member already.
func (v *nodeVerb) repeatSetup(here *setup.Host) error {
	steps := here.MemberSteps()
	if v.DryRun {
		return here.PrintSteps(steps)
	}
	if err := here.Lock(); err != nil {
		return err
	}
	changed, err := here.TakeSteps(steps)
	if err == nil && changed {
		here.Notef("the setup was not complete; it is now")
	} else if err == nil {
		here.Notef("already a member: %s", here.Description())
	}
	return err
}

// join joins the cluster with the token, and waits until the daemon has applied the profile.
func (v *nodeVerb) join(here *setup.Host, token *join.Token) error {
	answer, err := here.Join(token, v.Ignore)
	if err != nil {
		return err
	}
	here.PrintWarnings(answer.Checks)
	here.Notef("this server is now %s", here.Description())
	if answer.Left > 0 {
		here.Notef("it does not replay the entries from before it joined: %s of the log up to %d, but for the baseline", cli.Count(answer.Left, "record", "records"), answer.Start-1)
	}
	if missed := answer.Missed; len(missed) > 0 {
		list := make([]string, len(missed))
		for i, seq := range missed {
			list[i] = fmt.Sprint(seq)
		}
		here.Warnf("the node whose place it takes had %s that it does not replay: %s", cli.Count(len(missed), "entry", "entries"), cli.JoinAtMost(list, 10))
		here.Notef("hint: on the manager, queue again what it needs: iwx-queue show %d", missed[0])
	}
	here.PrintStart()

	// Wait for the daemon to apply the profile, with the mounts of the shared storage. It repeats
	// failed items within half a minute, such as a mount that the NFS server does not allow yet.
	if here.EnablesUnits() {
		ended := here.AnnounceIfSlow("wait until this server has applied its profile")
		var status converge.Status
		late, err := here.Wait(here.Ctx, 40*time.Second, func() (bool, error) {
			saved, err := here.Store.Profile().Load(here.Ctx)
			if err != nil {
				return false, err
			}
			status = saved.Latest()
			return status.State() == converge.StateOK, nil
		})
		ended()
		if faults := desired.Faults(status); late && faults != nil {
			here.Warnf("the profile is not applied yet: %v", faults)
			here.Notef("hint: fix the cause, then: iwx-cluster-setup profile")
		}
		if err != nil {
			return err
		}
	}
	here.Notef("next: iwx-cluster-setup status")
	return nil
}

// maxToken limits how much of a file is read: a longer one is not a token.
const maxToken = 65 << 10

// tokenShape matches the beginning of a token.
var tokenShape = input.Pattern(`(?i)^\s*iwx[0-9]+-`)

// checkArgument fails if arg, which should name a file, is a token: ps(1) and the shell's history show
// arguments.
func checkArgument(arg string) error {
	if !tokenShape().MatchString(arg) {
		return nil
	}
	id := "ID"
	if token, err := join.ParseToken(arg); err == nil {
		id = token.ID.String()
	}
	return fault.Hint(fault.New(fault.Usage, "a token was given as an argument: it is in the shell's history now, and every user here could see it"),
		"on the manager: iwx-node token revoke %s; iwx-node add NAME\nhere: iwx-cluster-setup node, which asks for it; or node FILE, or node -", id)
}
