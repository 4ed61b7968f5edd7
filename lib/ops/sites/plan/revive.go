package plan

import (
	"context"

	"iwx/lib/ops/sites"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
)

// Revive plans the return of a deleted site with all the settings that it had. It fails if one of its names,
// or its user, is taken by now. It changes nothing.
func Revive(ctx context.Context, editor *sites.Editor, former *state.FormerSite) (*sites.Change, error) {
	p := New(ctx, editor)
	if err := p.revive(former); err != nil {
		return nil, fault.Errorf("cannot restore site %s: %w", former.Domain, err)
	}
	p.Change.LastUID = p.last
	p.Change.Revived = map[string]bool{former.Domain: true}
	return p.Change, nil
}

func (p *Plan) revive(former *state.FormerSite) error {
	s := former.Site
	if err := p.readNames(s.Names()); err != nil {
		return err
	}
	if err := p.checkFree(&s, &former.Site, s.User); err != nil {
		return fault.Hint(err, "free the name first; or restore only the files: iwx-backup restore %s --to /root/%[1]s", s.Domain)
	}
	if err := p.checkUnserved(s.Names()); err != nil {
		return err
	}
	if err := p.readUsers(); err != nil {
		return err
	}
	rejoined, err := p.rejoinUser(&s)
	if err == nil && !rejoined {
		err = p.newUser(&s, s.User)
	}
	if err != nil {
		return fault.Hint(err, "restore only its files and its dump: iwx-backup restore %[1]s --to /root/%[1]s", s.Domain)
	}
	if s.PHP != "" {
		if err := p.setPHP(&s, s.PHP); err != nil {
			return err
		}
	}

	// An expired certificate is left behind. An automatic one is issued again.
	if s.Certificate != "" {
		s.Certificate = ""
		pair, err := site.ParsePair(former.Pair, former.Pair, s.Names(), p.editor.Now())
		switch {
		case s.Challenges != "":
		case err == nil:
			p.setCertificate(&s, pair)
		default:
			p.Change.Warnings = append(p.Change.Warnings, s.Domain+" has no usable certificate; add one: iwx-site edit "+s.Domain+" --tls auto")
		}
	}
	p.claim(&s)
	return p.Put(s)
}
