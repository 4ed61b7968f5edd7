package conventions_test

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"iwx/lib/archive"
	"iwx/lib/dns"
	"iwx/lib/inventory"
	"iwx/lib/mail"
	"iwx/lib/site"
)

// clusterTables are the tables of the state that hold nothing of any account.
const clusterTables = `acme_account adopted_zone alert attempt backup balancing ban contact data_key drain epoch failover
	fence former_manager former_uid held identity intent journal log mail_lost mail_revision
	mail_smart_host node op policy profile profile_item reload reused_user roll settings silence site_uid snapshot standby
	pending_secret push pushed
	backlog baseline_edit file_content push_entry ran_on_manager secret_path term shared_user user_progress user_sharing
	tail takeover token traffic_server transfer_key turn undo verdict verification vip void withdrawn
	cluster_address zone_upgrade zones_revision
	final_push log_piece piece`

// TestInventory checks that each table and field is classified exactly once, and that everything classified exists.
func TestInventory(t *testing.T) {
	schema, err := os.ReadFile("../../lib/state/schema.sql")
	if err != nil {
		t.Fatal(err)
	}
	open := map[string]bool{}
	for _, m := range regexp.MustCompile(`CREATE TABLE (\w+)`).FindAllStringSubmatch(string(schema), -1) {
		open[m[1]] = true
	}
	var addFields func(reflect.Type)
	addFields = func(of reflect.Type) {
		for field := range of.Fields() {
			if field.Anonymous {
				addFields(field.Type)
			} else if field.IsExported() {
				open[of.String()+"."+field.Name] = true
			}
		}
	}
	for _, v := range []any{site.Site{}, site.Database{}, site.DatabaseUser{}, archive.Account{}, archive.Site{},
		archive.MailDomain{}, mail.Address{}, dns.Zone{}, dns.Set{}, site.Program{}} {
		addFields(reflect.TypeOf(v))
	}

	listed := strings.Fields(clusterTables)
	for _, p := range inventory.Parts() {
		listed = append(append(listed, p.Tables...), p.FieldNames()...)
	}
	for _, name := range listed {
		if !open[name] {
			t.Errorf("%s is classified twice, or does not exist", name)
		}
		delete(open, name)
	}
	for name := range open {
		t.Errorf("%s is not classified: add it to lib/inventory/parts.go, or a table of the cluster to clusterTables", name)
	}
}

func TestStripKeepsSecretsOut(t *testing.T) {
	describe := func(secret string) archive.Account {
		return archive.Account{
			User: "ann", ID: secret, Password: secret,
			Sites:         []archive.Site{{Domain: "a.example", Certificate: secret}},
			Databases:     []site.Database{{Name: "ann", Password: secret}},
			DatabaseUsers: []site.DatabaseUser{{Name: "app", Hash: secret, SHA2: secret}},
			MailDomains:   []archive.MailDomain{{Name: "a.example", Key: secret}},
			Addresses:     []mail.Address{{Name: "ann@a.example", Hash: secret}},
			Zones:         []dns.Zone{{Name: "a.example"}},
		}
	}
	exported := describe("secret")
	exported.Zones[0].Key = &dns.SigningKey{}
	dumped := exported
	inventory.Strip(inventory.Dump, &dumped)
	inventory.Strip(inventory.Export, &exported)
	if !reflect.DeepEqual(dumped, describe("")) || !reflect.DeepEqual(exported, describe("secret")) {
		t.Errorf("dumped %+v\nexported %+v", dumped, exported)
	}
}
