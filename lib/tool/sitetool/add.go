package sitetool

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/nodestatus/await"
	"iwx/lib/ops/sites"
	"iwx/lib/ops/sites/cascade"
	"iwx/lib/ops/sites/plan"
	"iwx/lib/ops/sites/renewal"
	"iwx/lib/ops/sites/sitecheck"
	"iwx/lib/site"
	"iwx/lib/site/account"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
)

type addVerb struct {
	plan.Settings
	cli.Yes
	From    string `placeholder:"FILE" complete:"file" help:"Create a site for each line of a file, or - for standard input: a domain, followed by flags as NAME=VALUE, such as alias=www.example.org php=8.4 database."`
	Publish bool   `help:"Proceed even if visitors then get something that was protected."`
	await.Flags
	Domain string `arg:"" optional:"" help:"Domain name, which may be internationalized."`
}

// Run adds the site of the arguments, or those of --from: all of them or none. It warns of settings that are
// probably mistakes, and with --wait waits for the nodes and for automatic certificates.
func (v *addVerb) Run(c *cli.Context) error {
	requests, err := v.requests(c)
	if err != nil {
		return err
	}
	var wrong fault.List
	for i := range requests {
		requests[i].Parse(c, local.CallerOf(c))
		wrong = append(wrong, requests[i].Errors...)
	}
	server, err := open(c)
	if err != nil {
		return cmp.Or(wrong.Join(), err)
	}
	editor, err := sites.Lock(c, server)
	if err == nil {
		err = sites.CheckShare(c, server)
	}
	if err != nil {
		return cmp.Or(wrong.Join(), err) // wrong flags before what the server lacks
	}
	ch, err := v.planSites(c, editor, requests)
	if err != nil {
		return err
	}
	ch.Publish = v.Publish
	if editor.Config.DNS.Provider == "" && !host.HasBIND(editor.Root) {
		what := ch.Specs[0].Domain
		if len(ch.Specs) > 1 {
			what = cascade.Describe(ch.Specs)
		}
		ch.Warnings = append(ch.Warnings, fmt.Sprintf(`no server will answer DNS queries for %s: BIND is not installed here; install it (%s), or set dns.provider = "none" in %s`, what, host.FamilyOf("").Install(host.BIND), editor.Paths.Config))
	}
	ch.Warnings = append(ch.Warnings, cascade.ExposureWarnings(ch.Specs)...)
	ch.Warnings = append(ch.Warnings, existingRules(server, ch)...)
	if err := cascade.Apply(c, editor, ch, "added "+cascade.Describe(ch.Specs), v.Flags); err != nil {
		return err
	}
	isBlank := func(s site.Spec) bool { return ch.NewHomes[s.Domain] && s.Docroot == "" }
	for _, spec := range site.OnePerUser(slices.DeleteFunc(slices.Clone(ch.Specs), isBlank)) {
		sites.Verify(c, server, &spec.Site)
	}
	return renewal.Await(c, server, ch.Specs, v.Flags)
}

// planSites plans the sites. One that takes over the user of a deleted site needs the administrator's consent. If nobody can
// be asked, it starts out suspended, so that the earlier customer's files are not published.
func (v *addVerb) planSites(c *cli.Context, editor *sites.Editor, requests []plan.Request) (*sites.Change, error) {
	ch, err := plan.NewSites(c, editor, requests)
	if err != nil {
		return nil, err
	}
	var warnings []string
	for i := range requests {
		s := &requests[i].Site
		if !v.Publish && editor.InheritsSource(ch, s.Domain) {
			s.SetSuspended(true)
			warnings = append(warnings, fmt.Sprintf("%s is suspended, because visitors could download the files of a deleted web "+
				"application; set that again with iwx-site program set, and then run: iwx-site resume %[1]s", s.Domain))
			continue
		}
		former := ch.Inherits[s.Domain]
		if former == "" || v.Yes.Yes {
			continue
		}
		user, hasFiles := ch.Spec(s.Domain).User, !ch.NewHomes[s.Domain]
		switch {
		case c.CanAsk() && former == s.Domain:
			err = c.Ask("user %s still has the files of the deleted site %s; publish them again?", user, former)
		case c.CanAsk() && hasFiles:
			err = c.Ask("user %s has the files and snapshots of the deleted site %s; publish them at %s, and give up restoring %[2]s?",
				user, former, s.Domain)
		case c.CanAsk():
			err = c.Ask("user %s has the snapshots of the deleted site %s; give them to %s, and give up restoring %[2]s?",
				user, former, s.Domain)
		case hasFiles:
			s.SetSuspended(true)
			warnings = append(warnings, fmt.Sprintf("%s is suspended, because it has the files of the deleted site %s; to publish them: iwx-site resume %[1]s",
				s.Domain, former))
		}
		if err != nil {
			return nil, err
		}
	}
	if warnings == nil {
		return ch, nil
	}
	ch, err = plan.NewSites(c, editor, requests)
	if err != nil {
		return nil, err
	}
	ch.Warnings = append(ch.Warnings, warnings...)
	return ch, nil
}

// existingRules returns a warning for each new site whose files existed before, if their .htaccess denies
// access to something that the new virtual host will serve.
func existingRules(server *local.Server, ch *sites.Change) (warnings []string) {
	for i := range ch.Specs {
		spec := &ch.Specs[i]
		if ch.NewHomes[spec.Domain] || spec.OwnRoot() != "" {
			continue
		}
		settings, err := account.FindSettings(filepath.Join("/", server.Root, spec.DocumentRoot()))
		if rules := sitecheck.Ignored(spec, settings); err == nil && rules != nil {
			what, hint := sitecheck.NotClosed(spec.Domain, rules)
			warnings = append(warnings, spec.Domain+": "+what+"; to deny access: "+hint)
		}
	}
	return warnings
}

// requests returns the sites to add: the one of the arguments, or one for each line of the file of --from.
// There, the flags are the defaults of every line. The error names all invalid lines.
func (v *addVerb) requests(c *cli.Context) ([]plan.Request, error) {
	switch {
	case v.From != "" && v.Domain != "":
		return nil, fault.New(fault.Usage, "specify either a domain (%q) or --from %s, not both", v.Domain, v.From)
	case v.Domain != "":
		return []plan.Request{{Settings: v.Settings, Domain: v.Domain}}, nil
	case v.From == "":
		return nil, fault.Hint(fault.New(fault.Usage, "missing domain"), "iwx-site add example.org; or for many sites: iwx-site add --from FILE")
	case v.User != "" || v.Alias != nil || v.TLSCert != "" || v.TLSKey != "":
		return nil, fault.New(fault.Usage, "--user, --alias, --tls-cert and --tls-key cannot be used with --from; set them on each line of the file")
	}
	const maxBytes = 64 << 20
	text, name, err := c.ReadInput(v.From, maxBytes)
	if err != nil {
		return nil, fault.Hint(err, "list one site per line, as described in iwx-sites(7); use - for standard input")
	}

	// Each line is a site. Empty lines and comments have no words.
	var list []plan.Request
	var wrong fault.List
	number := 0
	for line := range strings.Lines(strings.ReplaceAll(string(text), "\u00a0", " ")) { // pages and documents have no-break spaces
		number++
		words, err := cli.Words(strings.TrimRight(line, "\r\n"))
		if err == nil && len(words) == 0 {
			continue
		}
		request := plan.Request{Settings: v.Settings, Where: fmt.Sprintf("%s:%d: ", name, number)}
		if err == nil {
			request.Domain = words[0]
			err = readWords(&request.Settings, words[1:])
		}
		if shell, ok := errors.AsType[*cli.ShellError](err); ok {
			err = fault.Hint(fault.New(fault.Usage, "unexpected %s at column %d", shell.Token, shell.Column), "expected a line such as: example.org alias=www.example.org user=shop")
		}
		if err != nil {
			wrong.Add(fault.New(fault.Usage, "%s%w", request.Where, err))
		}
		list = append(list, request)
	}
	if len(list) == 0 {
		return nil, fault.New(fault.Usage, "%s contains no sites", name)
	}
	return list, wrong.Join()
}

// readWords sets the settings of a site from the words that follow the domain in a line of --from. Each is a flag
// without its dashes: NAME=VALUE, or only NAME if the flag needs no value.
func readWords(settings *plan.Settings, words []string) error {
	names, fields := settingWords()
	for _, word := range words {
		if i := slices.Index(names, word+"="); i >= 0 && fields[i].Tag.Get("bare") != "" {
			word += "=" + fields[i].Tag.Get("bare")
		}
		_, value, _ := strings.Cut(word, "=")
		i := slices.Index(names, strings.TrimSuffix(word, value))
		if last := len(names) - 1; i < 0 {
			err := fault.New(fault.Usage, "%q is not one of %s or %s", word, strings.Join(names[:last], ", "), names[last])
			return fault.Hint(err, "iwx-site add --help")
		}
		switch field := reflect.ValueOf(settings).Elem().FieldByIndex(fields[i].Index).Addr().Interface().(type) {
		case *bool:
			*field = true
		case *string:
			*field = value
		case *[]string:
			*field = append(slices.Clip(*field), value) // All lines share the values of the flags.
		}
	}
	return nil
}

// settingWords returns the word for each field of plan.Settings, such as "quota=" or "shell", and the field.
var settingWords = sync.OnceValues(func() (names []string, fields []reflect.StructField) {
	hump := regexp.MustCompile(`\B[A-Z]`)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[plan.Settings]()) {
		name := cmp.Or(f.Tag.Get("name"), strings.ToLower(hump.ReplaceAllString(f.Name, "-$0")))
		if f.Type.Kind() != reflect.Bool {
			name += "="
		}
		if !f.Anonymous {
			names, fields = append(names, name), append(fields, f)
		}
	}
	return names, fields
})
