package takeover

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"iwx/lib/cluster"
	"iwx/lib/sys/fault"
)

// Names under which the standby asks whether the manager would hand over, and for a rehearsal. No share has them.
const (
	ReadyShare     = "ready"
	RehearsalShare = "rehearsal"
)

// askReady fails if the manager would refuse to hand over.
func (p *promotion) askReady() error {
	if err := p.copyCrontabs(); err != nil {
		return err
	}
	_, err := p.client.Mirror(p.Ctx, p.recipient, ReadyShare, false)
	return err
}

// rehearse tries those steps of a switchover that can fail, while the manager keeps serving.
func (p *promotion) rehearse() error {
	err := p.checkLacks()
	if err == nil {
		err = p.tryBackup()
	}
	if err == nil || p.Ctx.Err() != nil {
		return err
	}
	return fault.Hint(err, "%s\nthe manager keeps serving; to try again: iwx-standby promote", cmp.Or(fault.HintOf(err), "check the free space: df "+p.Lib))
}

// checkLacks compares this server with the manager once more. Without Force, it fails for a lack that would take a
// service down, and warns of the others.
func (p *promotion) checkLacks() error {
	defer p.AnnounceIfSlow("compare this server with the manager")()
	uses, err := AskUses(p.open)
	if uses == nil {
		return err
	}
	lacks, err := FindLacks(p.Ctx, p.Server, uses)
	if i := slices.IndexFunc(lacks, func(l cluster.Lack) bool { return l.Vital }); i >= 0 && !p.known.Force {
		return fault.Hint(fault.New(fault.Failed, "switchover cancelled, because this server is not ready: %s: %s", lacks[i].Name, lacks[i].Detail),
			"%s\nto accept that: iwx-standby promote --force", lacks[i].Hint)
	}
	p.warnOfLacks(append(lacks, FindDifferences(p.Ctx, p.Server, uses)...))
	p.announceMove(uses.Move)
	return err
}

// announceMove prints Uses.Move.
func (p *promotion) announceMove(text string) {
	if text != "" {
		p.Notef("%s", text)
	}
}

func (p *promotion) warnOfLacks(lacks []cluster.Lack) {
	for _, lack := range lacks {
		p.Warnf("%s: %s; %s", lack.Name, lack.Detail, lack.Hint)
	}
}

// tryBackup has the manager rehearse its side, and opens the backup that it sends.
func (p *promotion) tryBackup() error {
	conn, err := p.open(RehearsalShare)
	if err != nil {
		return err
	}
	path := filepath.Join(p.Backups, ".rehearsal")
	defer os.Remove(path)
	_, err = p.receiveBackup("rehearse the switchover", conn, path)
	conn.Close()
	if err != nil {
		return err
	}
	u, err := p.unpackBackup(path)
	if err != nil {
		hint := fault.HintOf(err)
		return fault.Hint(fmt.Errorf("switchover cancelled, because this server cannot use the manager's backup: %w", err), "%s", hint)
	}
	if p.known.DryRun {
		p.owed, err = readOwed(p.Ctx, u.store, u.identity.Name)
	}
	u.close()
	if err != nil {
		return err
	}
	return os.RemoveAll(p.Work)
}
