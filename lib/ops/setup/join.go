package setup

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/netip"
	"strings"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/cluster/api"
	"iwx/lib/cluster/join"
	"iwx/lib/cluster/pki"
	"iwx/lib/cluster/preflight"
	"iwx/lib/cluster/prereq"
	"iwx/lib/local"
	"iwx/lib/shareduser"
	"iwx/lib/state"
	"iwx/lib/sys/daemon"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/suite"
)

// FormerManager is what a replaced manager keeps of its state when it becomes a node.
type FormerManager struct {
	cluster.FormerManager
	Start uint64           `json:"start"`
	Sites []state.SiteHere `json:"sites,omitempty"`
}

// JoinOptions are the options of Join.
type JoinOptions struct {
	Ignore []string       // checks that may fail
	Former *FormerManager // nil unless this server was the cluster's manager

	CheckMountPoints bool // refuse to join if a share cannot be mounted at its path
	MoveAside        bool // rename a mount point that has files, instead of refusing it
}

// Join makes this server a node of the cluster that issued the token.
func (here *Host) Join(token *join.Token, o JoinOptions) (*cluster.JoinAnswer, error) {
	j, err := here.connect(token, o)
	if err != nil {
		return nil, err
	}
	if err := here.Lock(); err != nil {
		return nil, err
	}
	_, err = here.TakeSteps(here.nodeSteps(j))
	return j.answer, err
}

// connect checks that the manager is the one which made the token. It sends no secret, and changes nothing here.
func (here *Host) connect(token *join.Token, o JoinOptions) (*joining, error) {
	connected := here.AnnounceIfSlow("contact the manager at " + token.Manager.String())
	ca, ahead, err := api.FetchCA(here.Ctx, token.Manager, here.Address, here.Now)
	connected()
	if err != nil && !here.Sandboxed() && here.Ctx.Err() == nil {
		return nil, fault.Hint(err, "%s\non rented servers, the provider must assign %s to the manager, and firewalls must admit port %d; see iwx-network(7)",
			fault.HintOf(err), token.Manager.Addr(), token.Manager.Port())
	} else if err != nil {
		return nil, err
	}
	if err := pki.CheckPin(ca, token.Pin); err != nil {
		return nil, err
	}
	// Check the manager's certificate by the manager's clock. If this one is wrong, the manager's
	// refusal then says by how many seconds.
	config, err := pki.ClientConfig(ca, new(pki.Credentials), func() time.Time { return here.Now().Add(ahead) })
	if err != nil {
		return nil, err
	}
	j := &joining{
		Host: here, token: token, options: o, fresh: !here.Begun, ca: ca,
		client: api.NewClient([]netip.AddrPort{token.Manager}, here.Address, config),
	}
	return j, nil
}

// askShares returns the shares of the cluster that issued the token, which stays unused.
func (here *Host) askShares(token *join.Token) ([]string, error) {
	j, err := here.connect(token, JoinOptions{})
	if err != nil {
		return nil, err
	}
	defer j.client.Close()
	request := &cluster.JoinRequest{TokenID: token.ID.String(), Secret: token.Secret[:], OnlyShares: true}
	answer, err := j.client.Join(here.Ctx, request)
	if err != nil {
		return nil, err
	}
	return answer.Shares, nil
}

// MemberSteps returns the steps that complete the setup of a node that has already joined.
func (here *Host) MemberSteps() []Step { return here.nodeSteps(nil) }

// nodeSteps returns the steps of a node's setup. j is nil on a member, for which joining counts as done.
func (here *Host) nodeSteps(j *joining) []Step {
	joinStep := Step{what: "join the cluster", done: func() (bool, error) { return j == nil, nil }}
	if j != nil {
		joinStep.do = j.join
		if j.token != nil {
			joinStep.what += " of the manager at " + j.token.Manager.String()
		}
	}
	return []Step{
		here.stateStep(), here.MakeDirectories(), here.includeStep(), joinStep, here.configStep(), here.UnitStep(local.DaemonUnit),
	}
}

// joining has the data of a request to join.
type joining struct {
	*Host
	token   *join.Token
	options JoinOptions
	fresh   bool // there was no state before this run

	client *api.Client
	ca     *x509.Certificate
	answer *cluster.JoinAnswer

	obstructed bool // the check of the mount points has failed
}

// join sends the request to join, and saves the answer. If the answer is lost, the next run sends the same
// key, and gets the same answer. If the manager refuses the token or the checks of a new server, join undoes
// what this run has made.
func (j *joining) join() error {
	defer j.client.Close()
	ensure := j.Keys.EnsureKey
	if j.Identity != nil { // a copy of the old key becomes useless
		ensure = j.Keys.EnsureNextKey
	}
	key, err := ensure()
	if err != nil {
		return err
	}
	csr, err := pki.NewCSR(key)
	if err != nil {
		return err
	}
	request := &cluster.JoinRequest{
		TokenID: j.token.ID.String(), Secret: j.token.Secret[:],
		CSR:   string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})),
		Facts: j.Facts, Version: suite.Version, Protocol: cluster.Protocol, Time: j.Now().UnixMilli(), Ignore: j.options.Ignore,
	}
	if j.Identity != nil {
		request.NodeID, request.Start = j.Identity.NodeID, j.Identity.Start
	}
	if j.Identity == nil && j.options.Former == nil {
		if request.Accounts, err = shareduser.OtherAccounts(j.Root); err != nil {
			return err
		}
	}
	if j.options.Former != nil {
		request.Former, request.Start = &j.options.Former.FormerManager, j.options.Former.Start
	}
	if j.answer, err = j.send(request); err != nil {
		// After other errors, the manager may have admitted this server.
		reason := cluster.ReasonOf(err)
		if j.fresh && (j.obstructed || reason == cluster.RefusedToken || reason == cluster.RefusedChecks) {
			if _, undo := j.UndoAll(); undo != nil {
				j.Warnf("%v", undo)
			}
		}

		// Name every check that failed on the manager.
		refusal, ok := errors.AsType[*cluster.Refusal](err)
		if !ok {
			return err
		}
		j.PrintWarnings(refusal.Checks)
		failed := prereq.Err(refusal.Checks)
		if failed == nil {
			return err
		}
		text := refusal.Message + ":\n" + strings.TrimRight(failed.Error(), "\n")
		return fault.Hint(fault.New(fault.Failed, "%s", text), "%s", fault.HintOf(failed))
	}
	if j.options.MoveAside { // This precedes save, so that the next run finishes it.
		if err := j.moveAside(j.answer.Shares); err != nil {
			return err
		}
	}
	checked := j.PreflightHost(preflight.Node) // as for the checks before the join, whose warnings are not repeated
	if err := j.save(); err != nil {
		return err
	}
	j.warnOfHostingNeeds(checked)
	if j.options.MoveAside {
		return j.noteAside(j.answer.Shares)
	}
	return nil
}

// send sends the request to join. If the manager answers with shares that this server has not checked, send checks
// their mount points, and asks again.
func (j *joining) send(request *cluster.JoinRequest) (*cluster.JoinAnswer, error) {
	request.ChecksShares = j.options.CheckMountPoints
	if !j.options.MoveAside { // The preflight checks have covered these.
		request.CheckedShares = j.Config.Storage.Paths()
	}
	answer, err := j.client.Join(j.Ctx, request)
	refusal, refused := errors.AsType[*cluster.Refusal](err)
	if !refused || len(refusal.Shares) == 0 {
		return answer, err
	}
	if err := j.checkMountPoints(refusal.Shares, j.options.MoveAside); err != nil {
		j.obstructed = true
		return nil, err
	}
	request.CheckedShares = append(request.CheckedShares, refusal.Shares...)
	request.Time = j.Now().UnixMilli()
	return j.client.Join(j.Ctx, request)
}

// save saves the manager's answer to a join: the certificates, the log key, and last the identity, which
// makes this server a node.
func (j *joining) save() error {
	a := j.answer
	cert, err := api.ParseCertificate(a.Certificate)
	if err != nil {
		return err
	}
	id := &cluster.Identity{
		Role: cluster.RoleNode, ClusterID: a.ClusterID, ClusterName: a.ClusterName, NodeID: a.NodeID, Name: a.Name,
		MachineID: j.Facts.MachineID, Manager: j.token.Manager, Address: j.Address,
		LogKey: a.LogKey, Start: a.Start, SetupAt: j.Now(),
	}
	if manager, err := netip.ParseAddrPort(a.Manager); err == nil {
		id.Manager = manager
	}
	if err := errors.Join(j.Keys.SaveRoot(j.ca), j.Keys.SaveLogPublic(a.LogKey)); err != nil {
		return err
	}
	if err := j.Keys.SaveCertificate(cert); err != nil {
		return err
	}
	if j.options.Former != nil {
		if err := j.Store.SetSitesHere(j.Ctx, j.options.Former.Sites); err != nil {
			return err
		}
	}
	if err := j.Store.SetIdentity(j.Ctx, id); err != nil {
		return err
	}
	j.Identity = id
	// If this server was a member, the manager may have refused it until now, and its daemon
	// has the old certificate.
	contact, err := j.Store.Contact(j.Ctx)
	if err != nil {
		return err
	}
	if err := j.Store.SaveAnswer(j.Ctx, j.Now(), 0, contact.Head, contact.Orders); err != nil {
		return err
	}
	daemon.Poke(j.Run)
	return nil
}
