package nodetool

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/cluster"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/condition"
	"iwx/lib/converge/storage"
	"iwx/lib/local"
	"iwx/lib/ops/queue/tracked"
	"iwx/lib/ops/setup/feature"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Limits of a token's life. Until it is used, it is a secret in the scrollback of a terminal.
const (
	shortestTTL = time.Minute
	longestTTL  = 30 * 24 * time.Hour
)

// listed is the maximum number of entries that add prints.
const listed = 20

type addVerb struct {
	Name      string        `arg:"" help:"Node name (a lower-case host name)."`
	SSH       string        `name:"ssh" placeholder:"USER@HOST" help:"Install iwx on this host over SSH and join it to the cluster, instead of printing a token."`
	Package   string        `placeholder:"FILE" complete:"file" help:"With --ssh: the iwx package to install (default: the manager's version)."`
	Ignore    []string      `placeholder:"CHECK" complete:"check" help:"With --ssh: continue even if this check fails."`
	MoveAside bool          `help:"With --ssh: if the directory of a share has files there, rename it to DIR.local."`
	Wait      bool          `help:"With --ssh: wait for the baseline, which is the default."`
	Timeout   time.Duration `name:"wait-timeout" placeholder:"TIME" help:"With --ssh: maximum time to wait for the baseline."`
	TTL       time.Duration `name:"ttl" default:"1h" placeholder:"TIME" help:"Token lifetime."`
	Address   string        `placeholder:"IP" help:"Only allow joining from this address."`
	From      string        `enum:"now,beginning" default:"now" placeholder:"WHEN" help:"Queue position at which the node starts: now or beginning."`
	Standby   bool          `help:"Make the node the standby, which can replace the manager."`
	Rejoin    bool          `help:"Allow the server to replace the existing node with this name."`
	Replay    bool          `help:"With --rejoin, replay all of the old node's entries on a server that has lost its state."`
}

// Run creates a token with which one server can join the cluster, and prints it. The state keeps only the
// hash of its secret.
func (v *addVerb) Run(c *cli.Context) error {
	server, err := local.OpenManager(c, "nodes can only be added on the manager")
	if err != nil {
		return err
	}

	if v.SSH != "" {
		return v.addOverSSH(c, server)
	}
	if v.Package != "" || v.Ignore != nil {
		return fault.New(fault.Usage, "--package and --ignore require --ssh")
	}
	if v.MoveAside {
		err := fault.New(fault.Usage, "--move-aside requires --ssh: without it, add only prints a token")
		return fault.Hint(err, "on %s: iwx-cluster-setup node --move-aside", v.Name)
	}
	if v.Wait {
		err := fault.New(fault.Usage, "--wait requires --ssh: without it, add only prints a token")
		return fault.Hint(err, "once %s has joined: iwx-queue wait", v.Name)
	}
	invitation, err := v.invitation(c, server)
	if err != nil {
		return err
	}
	token, err := v.issue(c, server, invitation)
	if err != nil {
		return err
	}

	// Only the token goes to standard output, which can be piped to the new server.
	where := v.Name
	if invitation.Address.IsValid() {
		where += " at " + invitation.Address.String()
	}
	c.Notef("single-use token for %s, valid until %s (in %s)", where, invitation.ExpiresAt.Local().Format(time.DateTime), human.Duration(v.TTL))
	c.Notef("hint: run this on %s: iwx-cluster-setup node", v.Name)
	server.WarnIfDown("no server can join until it is running")
	return c.Printf("%s\n", token)
}

// invitation checks the flags, and returns what a token would allow.
func (v *addVerb) invitation(c *cli.Context, server *local.Server) (_ *cluster.Token, err error) {
	if err := cluster.CheckName(v.Name); err != nil {
		similar, _, _ := strings.Cut(strings.ToLower(v.Name), ",")
		if cluster.CheckName(similar) != nil {
			similar = "web2"
		}
		return nil, fault.Hint(err, "for example: iwx-node add %s", similar)
	}
	if v.TTL < shortestTTL || v.TTL > longestTTL {
		return nil, fault.New(fault.Usage, "ttl %s is out of range %s..%s", human.Duration(v.TTL), human.Duration(shortestTTL), human.Duration(longestTTL))
	}
	var address netip.Addr // only this server may use the token, if valid
	if v.Address != "" {
		if address, err = parseAddress(server.Identity, v.Address); err != nil {
			return nil, err
		}
	}
	from := cluster.From(v.From)
	if v.Replay {
		if from = cluster.FromMember; !v.Rejoin || v.From != string(cluster.FromNow) {
			return nil, fault.New(fault.Usage, "--replay requires --rejoin and cannot be used with --from")
		}
	}
	rejoin, err := v.checkName(c, server)
	if err != nil {
		return nil, err
	}

	if v.Standby {
		if err := feature.CheckStandby(c, server, rejoin); err != nil {
			return nil, err
		}
	}

	warnOfStaleFiles(c, server)
	return &cluster.Token{Name: v.Name, Address: address, From: from, Rejoin: rejoin, Standby: v.Standby}, nil
}

// warnOfStaleFiles names the files of which the new node would get another version than the servers have.
func warnOfStaleFiles(c *cli.Context, server *local.Server) {
	set, err := tracked.Load(c, server)
	var conditions []condition.Condition
	if err == nil {
		conditions, err = set.Unpushed(c)
	}
	if err != nil {
		c.Warnf("cannot compare the tracked files: %s", fault.Message(err))
		return
	}
	for _, found := range conditions {
		c.Warnf("%s", found.Describe(c.Now()))
		if found.Hint != "" {
			c.Hint(found.Hint)
		}
	}
	if untracked := set.UntrackedPaths(); len(untracked) > 0 {
		c.Warnf("the new node will not get these files, which were pushed without being tracked: %s", queue.Join(untracked))
		c.Hint("to track them, push them again with their --check and --reload; iwx-queue list --all shows the earlier pushes")
	}
}

// addDefaultPages lets the new node install the web server. A failure does not stop the join, since the node may have
// the package already.
func addDefaultPages(c *cli.Context, server *local.Server) {
	if !server.Config.Storage.Enabled {
		return
	}
	created, err := storage.AddDefaultPages(server.Root, server.Config.Storage.Paths())
	for _, page := range created {
		c.Notef("created %s, which the web server's package needs on a node", page)
	}
	if err != nil {
		c.Warnf("the node may fail to install the web server: %s", fault.Message(err))
	}
}

// issue completes and saves an invitation, which revokes an earlier one for the name, and returns its token.
func (v *addVerb) issue(c *cli.Context, server *local.Server, invitation *cluster.Token) (string, error) {
	addDefaultPages(c, server)
	root, err := pki.Store{Dir: server.PKI}.Root()
	if err != nil {
		return "", err
	}
	token := join.NewToken(server.Identity.Manager, pki.PinOf(root))
	hash := token.Secret.Hash()
	invitation.ID, invitation.Hash, invitation.CreatedAt, invitation.ExpiresAt = token.ID.String(), hash[:], c.Now(), c.Now().Add(v.TTL)
	replaced, err := openToken(c, server, v.Name)
	if err != nil {
		return "", err
	}
	if err := server.Store.AddToken(c, invitation); err != nil {
		return "", err
	}
	server.Poke()
	if replaced != nil {
		c.Notef("revoked the earlier token %s for %s", replaced.ID, v.Name)
	}
	return token.Text(), nil
}

// checkName checks that the name is free, or with --rejoin that a member has it. It returns the id of that
// member, or "" for a new node. For a rejoin, it warns of the entries that the new server will not replay.
func (v *addVerb) checkName(c *cli.Context, server *local.Server) (id string, err error) {
	if v.Name == server.Identity.Name {
		return "", fault.New(fault.Usage, "name %q is already used by the manager", v.Name)
	}
	servers, err := server.Store.Servers(c)
	if err != nil {
		return "", err
	}
	n := lists.Find(servers, func(n cluster.Node) bool {
		return n.Name == v.Name && (n.Membership.InCluster() || n.Membership == cluster.Managing)
	})
	switch {
	case n != nil && n.Membership == cluster.Managing: // A replaced manager needs no --rejoin.
		return n.ID, nil
	case n == nil && v.Rejoin:
		return "", fault.Hint(fault.New(fault.Failed, "cannot rejoin: no such node %q", v.Name),
			"for a new node: iwx-node add %s", v.Name)
	case n == nil:
		return "", nil
	case n.Membership == cluster.Leaving:
		return "", fault.Hint(fault.New(fault.Failed, "%q is still a member: %s", v.Name, describeLeaving(c, n)),
			"wait until it has left: iwx-node delete %s", v.Name)
	case !v.Rejoin:
		return "", fault.Hint(fault.New(fault.Failed, "%q is already a member: it joined %s", v.Name, human.Ago(n.JoinedAt, server.Now())),
			"to let that server join again: iwx-node add %s --rejoin\nif it is gone: iwx-node delete %s --force", v.Name, v.Name)
	}
	if n.QueueState() != cluster.StateUnreachable {
		c.Warnf("%s is currently connected; the server that uses the token will replace it", v.Name)
	}

	// List the entries that the member has had, and that a server without its state would miss.
	var entries, lost []string
	err = server.Store.NotInherited(c, n.ID, n.Start, func(r *queue.Record) error {
		if r.Erased {
			lost = append(lost, fmt.Sprint(r.Seq))
		}
		what := "(not kept)"
		if command, err := queue.DecodeCommand(slices.Concat(r.Body, r.Stub)); err == nil { // one of them is set
			what = command.String()
		}
		entries = append(entries, fmt.Sprintf("%d  %s", r.Seq, what))
		return nil
	})
	switch {
	case err != nil:
		return "", err
	case v.Replay && len(lost) > 0:
		c.Warnf("%s cannot be replayed because the commands have been erased: %s", human.Count(len(lost), "entry", "entries"), human.JoinAtMost(lost, 10))
	case !v.Replay && len(entries) > 0:
		c.Warnf("if the server has lost the state of %s, it will not replay %s queued for %[1]s:", n.Name, human.Count(len(entries), "entry", "entries"))
		for _, line := range entries[:min(len(entries), listed)] {
			c.Notef("  %s", line)
		}
		if more := len(entries) - listed; more > 0 {
			c.Notef("  and %d more", more)
		}
		c.Notef("hint: to replay them: iwx-node add %s --rejoin --replay", n.Name)
	}
	return n.ID, nil
}

// openToken returns the token for name that can still be used, nil if there is none.
func openToken(c *cli.Context, server *local.Server, name string) (*cluster.Token, error) {
	tokens, err := server.Store.Tokens(c)
	return lists.Find(tokens, func(t cluster.Token) bool { return t.Name == name && t.State(c.Now()) == cluster.TokenOpen }), err
}
