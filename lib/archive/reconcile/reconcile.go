// Package reconcile decides what an operation does with an account. From two descriptions, of the account as it is and
// as an archive, a snapshot or a file has it, Make computes the account afterwards and the steps that lead there. Every
// difference that remains is a step too, so a command can name all that it leaves alone.
//
// The package is pure. Package inventory has the rules for each part, and package accounts carries out the plans.
package reconcile

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/mail"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// An Op is an operation that moves an account toward a description.
type Op int

// The operations.
const (
	Import   Op = iota // creates or refreshes an account from a customer's archive
	Clone              // creates or refreshes the copy of a site
	Rollback           // returns to a snapshot
	Restore            // brings back a deleted site or mail domain
	Apply              // follows the administrator's file
)

// The actions of steps.
const (
	Create = "create"
	Change = "change"
	Delete = "delete"
	Keep   = "keep" // its Fields stay different; without any, the description lacks the whole part
	Omit   = "omit" // only the description has it
)

// The kinds of parts.
const (
	User         = "user"
	Site         = "site"
	Program      = "program" // named "NAME of DOMAIN"
	Database     = "database"
	DatabaseUser = "database user"
	Zone         = "zone"
	Records      = "records" // named "NAME TYPE in ZONE"
	MailDomain   = "mail domain"
	Mailbox      = "mailbox"
	MailAlias    = "mail alias"
)

// A Step is what happens to one part. It has no values, since those may be secret.
type Step struct {
	Action, Kind, Name string
	Fields             []string
}

// String returns the part and its fields, such as "site example.org (docroot, php)".
func (s Step) String() string {
	if s.Fields == nil {
		return s.Kind + " " + s.Name
	}
	return fmt.Sprintf("%s %s (%s)", s.Kind, s.Name, strings.Join(s.Fields, ", "))
}

// A Request asks for a plan.
type Request struct {
	Op     Op
	Have   *archive.Account // it has no sites if the account does not exist yet
	Want   *archive.Account
	Delete bool // with Apply, delete the parts that Want lacks

	// Spares reports whether a part must not be created, changed or deleted. It may be nil.
	Spares func(kind, name string) bool

	// Private has patterns by domain that new files need closed, even in a site that keeps its settings.
	Private map[string][]string
}

// A Plan is the answer to a Request.
type Plan struct {
	Request
	After *archive.Account // it shares memory with Have and Want
	Steps []Step
}

// Make returns the plan for a request, and changes neither description. It fails if the plan would lose something that
// the description still has. Repeating the request with After as Have gives a plan without changes.
func Make(r Request) (*Plan, error) {
	after := *r.Have
	p := &Plan{Request: r, After: &after}
	p.prepare()
	p.merge(User, after.User, reflect.ValueOf(p.After).Elem(), reflect.ValueOf(p.Want).Elem(), p.IsNew())
	return p, p.checkOrphans()
}

// IsNew reports whether the plan creates the account.
func (p *Plan) IsNew() bool { return len(p.Have.Sites) == 0 && len(p.Want.Sites) > 0 }

// Only returns the steps with one of these actions.
func (p *Plan) Only(actions ...string) []Step {
	return lists.Filter(p.Steps, func(s Step) bool { return slices.Contains(actions, s.Action) })
}

// Changes returns the steps that change something.
func (p *Plan) Changes() []Step { return p.Only(Create, Change, Delete) }

// Names returns the names of the parts of some kinds that an action applies to.
func (p *Plan) Names(action string, kinds ...string) (names []string) {
	for _, s := range p.Only(action) {
		if slices.Contains(kinds, s.Kind) {
			names = append(names, s.Name)
		}
	}
	return names
}

func (p *Plan) add(action, kind, name string, fields ...string) {
	p.Steps = append(p.Steps, Step{action, kind, name, fields})
}

func (p *Plan) spares(kind, name string) bool { return p.Spares != nil && p.Spares(kind, name) }

// merge moves a part toward want, field by field, and then the parts within it.
func (p *Plan) merge(kind, name string, part, want reflect.Value, isNew bool) {
	var changed, kept []string
	for _, f := range archive.Fields(part.Type()) {
		is, wanted := part.FieldByIndex(f.Index), want.FieldByIndex(f.Index)
		if f.IsParts || same(is, wanted) || !isNew && p.ignores(f, is, wanted) {
			continue
		}
		if value := p.resolve(f, part, want, isNew); !same(is, value) && (isNew || !p.spares(kind, name)) {
			is.Set(value)
			changed = append(changed, f.Key)
		}
		if !same(is, wanted) {
			kept = append(kept, f.Key)
		}
	}
	if isNew {
		p.add(Create, kind, name)
	} else if changed != nil {
		p.add(Change, kind, name, changed...)
	}
	if kept != nil {
		p.add(Keep, kind, name, kept...)
	}
	for _, f := range archive.Fields(part.Type()) {
		if f.IsParts {
			p.mergeList(f, name, part.FieldByIndex(f.Index), want.FieldByIndex(f.Index), isNew)
		}
	}
}

// mergeList is merge for a list of parts, which belongs to the part named outer.
func (p *Plan) mergeList(f archive.Field, outer string, list, wanted reflect.Value, outerIsNew bool) {
	if same(list, wanted) {
		return
	}
	present, described, result := archive.ByName(list), archive.ByName(wanted), reflect.Zero(list.Type())
	for _, part := range list.Seq2() {
		kind, name := identify(part, outer)
		want, found := described[archive.NameOf(part)]
		if !found && p.Op == Apply && p.Delete && !p.spares(kind, name) {
			p.add(Delete, kind, name)
		} else if result = reflect.Append(result, part); found {
			p.merge(kind, name, result.Index(result.Len()-1), want, false)
		} else {
			p.add(Keep, kind, name)
		}
	}
	for _, want := range wanted.Seq2() {
		switch kind, name := identify(want, outer); {
		case present[archive.NameOf(want)].IsValid():
		case p.spares(kind, name) || !p.creates(f, want.Interface(), outerIsNew):
			p.add(Omit, kind, name)
		default:
			result = reflect.Append(result, reflect.Zero(want.Type()))
			p.merge(kind, name, result.Index(result.Len()-1), want, true)
		}
	}
	list.Set(result)
}

func identify(part reflect.Value, outer string) (kind, name string) {
	name = archive.NameOf(part)
	switch part := part.Addr().Interface().(type) {
	case *archive.Site:
		return Site, name
	case *site.Program:
		return Program, name + " of " + outer
	case *site.Database:
		return Database, name
	case *site.DatabaseUser:
		return DatabaseUser, name
	case *dns.Zone:
		return Zone, name
	case *dns.Set:
		return Records, name + " in " + outer
	case *mail.Address:
		if part.IsAlias() {
			return MailAlias, name
		}
		return Mailbox, name
	}
	return MailDomain, name
}

func same(a, b reflect.Value) bool {
	if a.Type().Comparable() {
		return a.Equal(b)
	}
	return a.Len()+b.Len() == 0 || reflect.DeepEqual(a.Interface(), b.Interface())
}
