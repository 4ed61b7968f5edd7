package sequence

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"iwx/lib/inventory"
)

func TestEveryPartHasASecret(t *testing.T) {
	for _, missing := range uncovered(inventory.Parts()) {
		t.Errorf("%s has no secret: add one to places.go and plant.go, or a reason to withoutSecret", missing)
	}
}

func TestPlacesAreInTheInventory(t *testing.T) {
	var known []string
	for _, part := range inventory.Parts() {
		known = append(known, sources(part)...)
	}
	for _, name := range covered() {
		if !slices.Contains(known, name) {
			t.Errorf("the inventory does not have %s", name)
		}
	}
}

func TestNewPartNeedsASecret(t *testing.T) {
	added := []inventory.Part{
		{Name: "tokens", Tables: []string{"api_token"}},
		{Name: "passwords", Covered: inventory.Export, Fields: []string{"site.Account Password PIN"}},
		{Name: "settings", Covered: inventory.Export | inventory.Dump, Fields: []string{"site.Settings Closed Colour"}},
	}
	want := []string{"tokens [api_token]", "passwords [site.Account.PIN]"}
	if got := uncovered(added); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// withoutSecret returns the reason why a table or field of the inventory has no place. For most parts, one entry is
// enough; see uncovered.
func withoutSecret() map[string]string {
	return map[string]string{
		"site":                     "the name of a site is public, and checkOthers notices if it changes hands",
		"acme_certificate":         "this cluster has no certificate authority",
		"site.Settings.Suspended":  "a suspension is true or false",
		"site.UserSettings.Limits": "limits are numbers",
		"site.Program.Stopped":     "it is true or false",
		"site.DatabaseUser.SHA2":   "only MySQL has this hash",
		"site.Site.ChosenHashes":   "only a deleted site has them, if its customer has changed a password by SQL",
		"site.Account.Origin":      "it only decides whether an import or a clone may refresh the account",
		"archive.Account.ID":       "it only decides whether an import or a clone may refresh the account",
		"traffic":                  "the figures are numbers, which only administrators see",
		"domain_owner":             "it says where the other parts belong, so their secrets test it",
	}
}

// covered returns the tables and fields that have a place or a reason.
func covered() []string {
	names := slices.Collect(maps.Keys(withoutSecret()))
	for _, more := range places() {
		names = append(names, more...)
	}
	return names
}

// sources returns the tables and fields of a part.
func sources(part inventory.Part) []string { return slices.Concat(part.Tables, part.FieldNames()) }

// uncovered returns what has neither a place nor a reason. A part needs one of them for any of its tables or fields. If
// archives have it and dumps do not, the inventory calls it a secret, and it needs one for each.
func uncovered(parts []inventory.Part) []string {
	var missing []string
	for _, part := range parts {
		open := slices.DeleteFunc(sources(part), func(name string) bool { return slices.Contains(covered(), name) })
		isSecret := part.In(inventory.Export) && !part.In(inventory.Dump)
		if len(open) == len(sources(part)) || isSecret && len(open) > 0 {
			missing = append(missing, fmt.Sprintf("%s %v", part.Name, open))
		}
	}
	return missing
}
