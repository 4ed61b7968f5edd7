package vhostimport

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/queue"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/site/vhost"
	"iwx/lib/site/webconf"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/human"
	"iwx/lib/sys/lists"
)

// Candidate is a virtual host that could become a site.
type Candidate struct {
	webconf.Website
	sites.Adoption
	Content     *account.Content // of its document root; nil if that cannot be read
	Owner       string           // of the document root, by name or else id
	Site        *site.Site       // that it would become; nil: unknown
	Mounted     bool             // the web server will follow no link in it
	Differences Differences      // of its answers before and after

	request plan.Request
	reasons []reason // why it stays as it is; none: it can be taken over
}

// reason is why a virtual host stays as it is. Either flags of import solve it, or the hint of its error, or nothing.
type reason struct {
	err   error
	flags []string
}

// Name returns the first name, "" for none.
func (cand *Candidate) Name() string {
	if len(cand.Names) == 0 {
		return ""
	}
	return cand.Names[0]
}

// Subject returns the virtual host as it stands in a sentence.
func (cand *Candidate) Subject() string {
	if cand.Name() == "" {
		return "the one in " + cand.Files[0]
	}
	return cand.Name()
}

// Skipped reports whether the virtual host is not imported.
func (cand *Candidate) Skipped() bool { return len(cand.reasons) > 0 }

// addObstacle adds a reason to stay, unless it is nil, with the flags of import that solve it.
func (cand *Candidate) addObstacle(err error, flags ...string) {
	if err != nil {
		cand.reasons = append(cand.reasons, reason{err, flags})
	}
}

// Why returns the reasons to stay, as they stand after the name.
func (cand *Candidate) Why() []string {
	texts := []string{}
	for _, reason := range cand.reasons {
		texts = append(texts, strings.TrimPrefix(reason.err.Error(), "site "+strings.ToLower(cand.Name())+": "))
	}
	return texts
}

// Advice returns the hints that would let the virtual host be imported, with one iwx-site import command for
// all the flags that are needed. It returns nil if one of the obstacles has no solution.
func (cand *Candidate) Advice() (hints []string) {
	var flags []string
	unsolved := false
	for _, reason := range cand.reasons {
		hint := fault.HintOf(reason.err)
		switch {
		case hint == keepClosed:
			return []string{hint} // the other reasons do not matter with a template of one's own
		case reason.flags != nil:
			flags = append(flags, reason.flags...)
		case hint != "":
			hints = append(hints, hint)
		default:
			unsolved = true
		}
	}
	if unsolved {
		return nil
	}
	if flags != nil {
		hints = append(hints, strings.Join(slices.Concat([]string{"iwx-site import"}, flags, []string{cand.Name()}), " "))
	}
	return hints
}

// Plan decides which of the chosen virtual hosts can become sites, and returns the change that imports them;
// nil if none can. The others get the reasons why they stay. It changes nothing.
func (i *Importer) Plan() (*sites.Change, error) {
	p := plan.New(i.ctx, i.editor)
	for _, cand := range i.Chosen {
		if err := i.examine(p, cand); err != nil {
			return nil, err
		}
	}

	// The web server must not find the files of the old virtual hosts any more.
	for _, cand := range i.Chosen {
		for _, file := range cand.Files {
			hidden, err := i.Existing.HideFile(file)
			cand.addObstacle(err)
			cand.Replaced = append(cand.Replaced, hidden)
		}
	}
	// Compare the old and the new answers, for the candidates whose obstacles can all be solved.
	possible := slices.DeleteFunc(slices.Clone(i.Chosen), func(cand *Candidate) bool {
		return cand.Site == nil || cand.Content == nil || cand.Skipped() && cand.Advice() == nil
	})
	const batchSize = 20 // each takes about a second
	for list := range slices.Chunk(possible, batchSize) {
		if err := i.compare(p, list); err != nil {
			return nil, err
		}
	}
	for _, cand := range i.Chosen {
		if cand.SendsTo == "" {
			i.checkDirectives(cand)
		}
		i.checkDifferences(cand)
	}
	return i.planRemaining()
}

// PlanWithout plans the import again without the virtual hosts whose front pages it has broken. It returns nil if none
// is left.
func (i *Importer) PlanWithout(broken *sites.BrokenImport) (*sites.Change, error) {
	for _, finding := range broken.Findings {
		for _, cand := range i.Chosen {
			if !cand.Skipped() && cand.Site.Domain == finding.Domain {
				cand.addObstacle(errors.New(finding.Text))
			}
		}
	}
	return i.planRemaining()
}

// planRemaining returns the change for the candidates without obstacles, or nil if there are none.
func (i *Importer) planRemaining() (*sites.Change, error) {
	i.checkSharedFiles()
	var requests []plan.Request
	for _, cand := range i.Chosen {
		if i.options.Own {
			cand.request.Site.Htaccess = site.OwnHtaccess
		}
		if !cand.Skipped() {
			requests = append(requests, cand.request)
		}
	}
	if requests == nil {
		return nil, nil
	}
	ch, err := plan.NewSites(i.ctx, i.editor, requests)
	if err != nil {
		return nil, err
	}

	// Tell the change which files and users its sites take over, and add up the bytes to copy.
	ch.Taken = map[string]sites.Adoption{}
	var bytesToCopy int64
	for _, cand := range i.Chosen {
		if cand.Skipped() {
			continue
		}
		cand.Site = &ch.Spec(cand.Site.Domain).Site
		ch.Taken[cand.Site.Domain] = cand.Adoption
		if cand.From != "" {
			bytesToCopy += cand.Content.Bytes
		}
	}
	return ch, i.checkRoom(bytesToCopy)
}

// checkSharedFiles excludes a virtual host from the import if another one in the same configuration file
// stays. That can exclude further ones, so it repeats until nothing changes.
func (i *Importer) checkSharedFiles() {
	for again := true; again; {
		again = false
		for _, cand := range i.Chosen {
			if !cand.Skipped() {
				cand.addObstacle(i.checkNeighbours(cand))
				again = again || cand.Skipped()
			}
		}
	}
}

// checkNeighbours fails if a virtual host in the same file of the configuration stays.
func (i *Importer) checkNeighbours(cand *Candidate) error {
	for _, other := range i.all {
		for _, file := range other.Files {
			if other != cand && slices.Contains(cand.Files, file) && (other.Skipped() || !slices.Contains(i.Chosen, other)) {
				return fault.Hint(fault.New(fault.Failed, "shares %s with %s, which is not being imported", file, other.Subject()), "move it to its own file")
			}
		}
	}
	return nil
}

// checkRoom fails if the share has no room for so many bytes of files.
func (i *Importer) checkRoom(need int64) error {
	homes := i.editor.Config.Homes()
	disk, err := host.FilesystemOf(filepath.Join(i.editor.Root, homes))
	if err == nil && need > 0 && uint64(need) > disk.Free {
		err = fault.Hint(fault.New(fault.Failed, "%s has %s free, but the files need %s", homes, human.Size(int64(disk.Free)), human.Size(need)),
			"import only some of them: iwx-site import DOMAIN...")
	}
	return err
}

// examine records the obstacles to importing a virtual host, and adds the site that it would become to the
// plan p. An obstacle concerns only this candidate; a returned error ends the whole import.
func (i *Importer) examine(p *plan.Plan, cand *Candidate) error {
	for _, obstacle := range cand.Obstacles {
		cand.addObstacle(obstacle)
	}
	if cand.SendsTo != "" {
		cand.addObstacle(i.checkRedirect(cand))
		return nil
	}

	// Another virtual host may serve the same files.
	var same, inside []string
	for _, other := range i.all {
		switch {
		case other == cand || cand.Root == "" || other.Root == "":
		case filepath.Clean(other.Root) == filepath.Clean(cand.Root):
			same = append(same, other.Subject())
		case host.Within(other.Root, cand.Root):
			inside = append(inside, other.Subject())
		}
	}
	if len(same) > 0 {
		cand.addObstacle(fault.New(fault.Failed, "shares its document root with %s", human.JoinAtMost(same, 5)))
	} else if len(inside) > 0 {
		cand.addObstacle(fault.New(fault.Failed, "has a document root that contains the one for %s", human.JoinAtMost(inside, 5)))
	}
	if err := i.readContent(cand); err != nil {
		return err
	}
	cand.addObstacle(checkWordPress(cand.From))

	if _, err := site.ParseAliases("", cand.Names); err != nil || len(cand.Names) == 0 {
		if len(cand.Obstacles) == 0 { // else these say so
			cand.addObstacle(errors.New(fault.Message(err))) // its hint is for people who type a name
		}
		return nil
	}
	if by := i.Existing.Hides(&cand.Website); by != nil {
		cand.addObstacle(fault.Hint(fault.New(fault.Failed, "would be loaded after %s, which also matches %s", by.Files[0], human.JoinAtMost(by.Names, 5)), "rename that file so that it sorts after iwx-"))
	}

	// Plan the site despite any obstacles so far, so that all of them are reported at once.
	r := &cand.request
	r.Replace = true
	r.Domain, r.Alias, r.Template, r.TLSCert, r.Chain, r.TLSKey = cand.Names[0], cand.Names[1:], i.options.Template, cand.Certificate, cand.Chain, cand.Key
	if cand.Content != nil && cand.Content.PHP {
		r.PHP = cand.PHP
	}
	// The shared Apache with all directives allowed stands in for the site's own while the answers are compared.
	if r.Htaccess = site.LimitedHtaccess; i.options.Own && i.editor.Web.Syntax == "apache" {
		r.Htaccess = site.FullHtaccess
	}
	r.Parse(i.ctx, i.editor.Caller)
	for _, err := range r.Errors {
		cand.addObstacle(err)
	}
	if r.Existing != nil {
		if err := p.CheckUser(r.Existing); err != nil {
			cand.addObstacle(err, "--new-user")
			r.Existing, cand.FormerUser = nil, nil
		}
	}
	if len(r.Errors) == 0 {
		before := len(p.Change.Specs)
		cand.addObstacle(p.Add(r))
		if len(p.Change.Specs) > before {
			spec := &p.Change.Specs[before]
			cand.Site = &spec.Site
			if cand.From != "" {
				cand.addObstacle(i.checkPlace(p, cand))
				i.findLost(cand, spec, nil)
			}
		}
	}
	return nil
}

// checkWordPress fails if WordPress in a document root reads its settings from the directory above. The copy would lack
// them, and offer anybody its installer, which must not be online even while the front page is compared.
func checkWordPress(root string) error {
	const settings = "wp-config.php"
	above := filepath.Join(filepath.Dir(root), settings)
	isWordPress := root != "" && atomicfile.Exists(filepath.Join(root, "wp-load.php"))
	if !isWordPress || atomicfile.Exists(filepath.Join(root, settings)) || !atomicfile.Exists(above) {
		return nil
	}
	return fault.Hint(fault.New(fault.Failed, "has its %s above the document root, so the copy would show WordPress's installer", settings),
		"move it first: mv %s %s", queue.Quote(above), queue.Quote(root+"/"))
}

// findLost adds to cand.Unsupported the directives that apply to the old virtual host through the path of its files,
// and would be lost at the site's new path. access has the texts of the .htaccess files if their effect could
// not be tested with the web server, and is nil otherwise.
func (i *Importer) findLost(cand *Candidate, spec *site.Spec, access map[string]string) {
	root := filepath.Join(i.editor.Root, spec.Root)
	successor := webconf.Successor{Links: cand.Content != nil && cand.Content.Links, Access: access}
	successor.Text, successor.Root = i.editor.Web.WillMount(i.ctx, vhost.WithRoot(i.editor.Root, spec.VHost), spec.Dir, root)
	cand.Mounted = successor.Root != root
	lost, err := i.Existing.Lost(&cand.Website, successor)
	cand.addObstacle(err)
	cand.Unsupported = lists.AppendNew(slices.Clip(cand.Unsupported), lost...)
}

// readContent surveys the document root of a candidate, and sets its Content and Owner. A document root that
// cannot be copied becomes an obstacle, not an error.
func (i *Importer) readContent(cand *Candidate) error {
	if cand.Root == "" || !filepath.IsAbs(cand.Root) || strings.Contains(cand.Root, "$") {
		return nil
	}
	cand.From = filepath.Clean(cand.Root)
	dir, err := account.OpenContent(cand.From)
	if err != nil {
		cand.addObstacle(fmt.Errorf("has a document root that cannot be copied: %w", err))
		return nil
	}
	defer dir.Close()
	info, err := dir.Stat()
	if err != nil {
		return err
	}

	// The site can keep the owner, unless that is a user of the system.
	uid := info.Sys().(*syscall.Stat_t).Uid
	cand.Owner = fmt.Sprint(uid)
	if u := i.users.ByID(uid); u != nil {
		cand.Owner = u.Name
		if uid >= host.FirstUID && uid <= host.LastUID && !i.options.NewUser {
			cand.request.Existing, cand.FormerUser = u, &site.FormerUser{Home: u.Home, Shell: u.Shell}
		}
	}
	if cand.From == "/" {
		cand.addObstacle(fault.New(fault.Failed, "uses / as its document root"))
		return nil
	}
	cand.Content, err = account.Survey(i.ctx, dir, i.Existing.AccessFiles()...)
	if err != nil && i.ctx.Err() == nil {
		cand.addObstacle(err)
		return nil
	}
	return err
}

// checkRedirect returns the obstacle for a virtual host that only redirects to another name; it is never nil.
// If that name is a site, the hint has the commands that replace the redirect by aliases of the site.
func (i *Importer) checkRedirect(cand *Candidate) error {
	err := fault.New(fault.Failed, "only redirects to %s", cand.SendsTo)
	target, failed := sites.Find(i.ctx, i.editor.Server, cand.SendsTo)
	if failed != nil || len(cand.Unsupported) > 0 {
		return err
	}
	var steps []string // the names are free once no other virtual host serves them
	for _, file := range cand.Files {
		hidden, failed := i.Existing.HideFile(file)
		sharesFile := func(other *Candidate) bool { return other != cand && slices.Contains(other.Files, file) }
		if failed != nil || slices.ContainsFunc(i.all, sharesFile) {
			return err
		}
		step := "mv " + queue.Quote(hidden.From) + " " + queue.Quote(hidden.To)
		if hidden.Link != "" {
			step = "rm " + queue.Quote(hidden.From)
		}
		steps = append(steps, step)
	}
	edit := "iwx-site edit " + target.Domain
	for _, name := range cand.Names {
		edit += " --alias " + queue.Quote(name)
	}
	return fault.Hint(err, "to add the name to site %s: %s", target.Domain, strings.Join(append(steps, edit), " && "))
}

// checkPlace fails if the document root cannot be copied to the site's home: it overlaps with the homes, or
// the home exists. If the files are in the right place already, with a user that stays, it clears cand.From:
// nothing is copied.
func (i *Importer) checkPlace(p *plan.Plan, cand *Candidate) error {
	homes := filepath.Join(i.editor.Root, i.editor.Config.Homes())
	switch {
	case cand.From == filepath.Join(i.editor.Root, cand.Site.Root) && cand.FormerUser != nil:
		cand.From = ""
	case host.Within(cand.From, homes) || host.Within(homes, cand.From):
		return fault.New(fault.Failed, "has its document root inside the site homes directory %s", homes)
	case !p.Change.NewHomes[cand.Site.Domain]:
		return fault.Hint(fault.New(fault.Failed, "would be copied to %s, which already exists", cand.Site.Dir), "move it out of the way")
	}
	return nil
}

// lostDirectives returns the directives that would be lost, and that --drop does not name.
func (i *Importer) lostDirectives(cand *Candidate) []string {
	return slices.DeleteFunc(slices.Clone(cand.Unsupported), func(text string) bool {
		name, _, _ := strings.Cut(text, " ")
		return slices.ContainsFunc(i.options.Drop, func(d string) bool { return strings.EqualFold(d, name) })
	})
}

// checkDirectives adds an obstacle if the import would lose directives that --drop does not name.
func (i *Importer) checkDirectives(cand *Candidate) {
	lost := i.lostDirectives(cand)
	if len(lost) == 0 {
		return
	}
	var flags []string
	for _, text := range lost {
		name, _, _ := strings.Cut(text, " ")
		flags = lists.AppendNew(flags, "--drop "+queue.Quote(name))
	}
	const most = 8
	cand.addObstacle(fault.New(fault.Failed, "template %s does not support: %s", i.options.Template, human.JoinAtMost(lost, most)), flags...)
}

// checkDifferences adds an obstacle if the site would serve a closed path that --open does not name. It adds
// another if other answers change, nobody confirms the plan, and --changed is not given.
func (i *Importer) checkDifferences(cand *Candidate) {
	var opens, changes []string
	for _, d := range cand.Differences {
		switch {
		case !d.Opens:
			changes = append(changes, d.Path)
		case !listsPath(i.options.Open, d.Path):
			opens = append(opens, d.Path)
		}
	}
	const most = 5
	if opens != nil {
		cand.addObstacle(fault.Hint(fault.New(fault.Failed, "would expose denied paths: %s", human.JoinAtMost(opens, most)), "%s", keepClosed))
	}
	if changes != nil && i.options.Unasked && !i.options.Changed {
		cand.addObstacle(fault.New(fault.Failed, "would respond differently: %s", human.JoinAtMost(changes, most)), "--changed")
	}
}

// keepClosed is how a site can keep rules that the template does not have.
const keepClosed = "to keep them denied, copy the rules into your own template (iwx-site template show default) and use --template"
