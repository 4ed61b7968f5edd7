// Package inventory says what belongs to an account, and what each operation does with each part of it. The operations
// ask here instead of keeping their own lists. A test in testscripts/conventions fails for a table of the state, or a
// field of a site or a description, that is not classified.
package inventory

import (
	"reflect"
	"slices"
	"strings"
	"sync"
)

// An Operation acts on some parts of an account, and leaves the others alone. Several can be combined with |.
type Operation uint

// The operations, and what it means for a part that they cover it.
const (
	Export   Operation = 1 << iota // archives have it, and imports accept it
	Clone                          // the copy of a site gets it
	Dump                           // it is printed even if nobody has asked for secrets
	Rollback                       // the rollback of an account takes it from the snapshot
	Release                        // it is set aside when no site has its domain any more; otherwise it stays with the account
	Delete                         // it goes with the account
)

// A Part is something that an account has.
type Part struct {
	Name    string // for people to read
	Covered Operation

	// Tables has the tables of the state that store it, and Fields the fields that describe it, as the name of a
	// type followed by those of its fields.
	Tables []string
	Fields []string

	// ByDomain is set if it exists apart from the sites, and belongs to whoever owns its domain. The first table then
	// has one row for each domain.
	ByDomain bool
}

// In reports whether an operation covers the part.
func (p Part) In(op Operation) bool { return p.Covered&op != 0 }

// FieldNames returns the fields of the part, each in the form "site.Settings.PHP".
func (p Part) FieldNames() (names []string) {
	for _, line := range p.Fields {
		words := strings.Fields(line)
		for _, field := range words[1:] {
			names = append(names, words[0]+"."+field)
		}
	}
	return names
}

var byField = sync.OnceValue(func() map[string]Part {
	parts := map[string]Part{}
	for _, p := range Parts() {
		for _, name := range p.FieldNames() {
			parts[name] = p
		}
	}
	return parts
})

// Carries reports whether an operation covers a field, which is named as by FieldNames. A field that no part lists goes
// wherever the value around it goes.
func Carries(op Operation, field string) bool {
	p, listed := byField()[field]
	return !listed || p.In(op)
}

// Covered returns the names of the parts that an operation covers, at least in some of their fields.
func Covered(op Operation) (names []string) {
	for _, p := range Parts() {
		if p.In(op) && !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
		}
	}
	return names
}

// Left returns the names of the parts that an archive has and an operation leaves alone entirely.
func Left(op Operation) (names []string) {
	covered := Covered(op)
	for _, p := range Parts() {
		if p.In(Export) && !slices.Contains(covered, p.Name) && !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
		}
	}
	return names
}

// Strip clears all fields of a description that an operation does not carry. It copies lists before it changes them.
func Strip[T any](op Operation, description *T) { strip(op, reflect.ValueOf(description).Elem()) }

func strip(op Operation, v reflect.Value) {
	switch t := v.Type(); {
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct:
		v.Set(reflect.AppendSlice(reflect.Zero(t), v))
		for i := range v.Len() {
			strip(op, v.Index(i))
		}
	case t.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if !Carries(op, t.String()+"."+field.Name) {
				value.SetZero()
			} else if field.IsExported() {
				strip(op, value)
			}
		}
	}
}
