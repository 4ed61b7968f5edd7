package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"iwx/testscripts/conventions/manual"
)

// TestPageCommands reads the commands that a page has its reader type.
func TestPageCommands(t *testing.T) {
	got, err := commands(`.Sh ONE
manager# this is text
.Sh TWO
.Bd -literal -offset indent
manager# cd /srv
manager# cat >file <<END
\e$a
END
web1# true
.Ed
.Pp
.Bd -literal -offset indent
all# id
.Ed
.Sh THREE
.Bd -literal -offset indent
db# false
.Ed
`, "TWO")
	want := []typed{{"manager", "cd /srv\ncat >file <<END\n\\$a\nEND\n"}, {"web1", "true\n"}, {"all", "id\n"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
	got, err = commands("\n.Bl -tag\n.It one\n.Bd -literal\nweb1# true\n.Ed\n.It two\n.Bd -literal\nweb1# false\n.Ed\n.El\n", "one")
	if want := []typed{{"web1", "true\n"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("in an item: got %q, %v", got, err)
	}
	got, err = commands("\n.Ss one\n.Bd -literal\nweb1# true\n.Ed\n.Ss two\n.Bd -literal\nweb1# false\n.Ed\n", "one")
	if want := []typed{{"web1", "true\n"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("in a subsection: got %q, %v", got, err)
	}
	if got, err := commands(".Sh ONE\n", "TWO"); err == nil {
		t.Errorf("without the section: %q", got)
	}
}

func TestOutputIsNeverRun(t *testing.T) {
	for _, command := range []string{
		"id\n", "id \\\n  -u\n", "id |\n  wc\n", "id &&\n  id\n", "echo 'a\nb'\n", "echo \"it's\" # Ann's\n",
		"cat <<'END'\nweb1# it's\nEND\n",
	} {
		example := "manager# " + strings.ReplaceAll(command, `\`, `\e`) + "  reboot |\nthe site's output\n\\&...\n"
		got, err := commands("\n.Sh ONE\n.Bd -literal\n"+example+example+".Ed\n", "ONE")
		if want := []typed{{"manager", command + command}}; err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func TestSwapped(t *testing.T) {
	got := typed{"manager", "iwx-node delete web1; grep is_manager web10"}.swapped()
	if want := (typed{"web1", "iwx-node delete manager; grep is_manager web10"}); got != want {
		t.Errorf("got %q", got)
	}
}

func TestAdapt(t *testing.T) {
	got := adapt("define('DB_PASSWORD', 'PASSWORD'); define('DB_HOST', '192.0.2.3');")
	if want := "define('DB_PASSWORD', '0123456789abcdef0123456789abcdef'); define('DB_HOST', '" + clusterNet + "3');"; got != want {
		t.Errorf("got %s", got)
	}
}

// TestPages finds commands of pages that the lab cannot run.
func TestPages(t *testing.T) {
	for name, sections := range map[string][]string{
		"iwx-wordpress.7": {"CONFIGURATION", "SCHEDULED TASKS", "FILES AND MAIL", "SESSIONS"},
		"iwx-tutorial.7": {
			"INSTALLING IWX", "THE SHORT PATH", "THE CLUSTER", "THE MAILBOX", "LOAD BALANCING", "THE SITE",
			"THE FIRST SNAPSHOT", "WORDPRESS",
		},
		"iwx-existing.7": {
			"SHARES AND USERS", "PACKAGES", "THE DATABASE", "CERTIFICATES", "MAIL", "CRON JOBS", "THE CONFIGURATION",
			"THE NODES", "LOAD BALANCING", "MONITORING", "ADDING A CUSTOMER", "REPLACING A NODE", "SWITCHOVER",
			"LEAVING", "The cluster", "Delivery", "Root's jobs", "Secrets and configuration", "Balancing web and mail",
			"A new customer", "Before leaving",
		},
		"iwx-install.7": {"UPGRADING FROM DEBIAN 12 TO 13"},
	} {
		page, err := os.ReadFile("../../man/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, section := range sections {
			list, err := commands(string(page), section)
			if err != nil || len(list) == 0 {
				t.Errorf("%s: %q, %v", section, list, err)
			}
			for _, c := range list {
				if !slices.Contains([]string{"all", "manager", "web1", "web2"}, c.server) {
					t.Errorf("%s: there is no server %q for %s", section, c.server, c.text)
				}
			}
		}
	}
}

// TestTutorialIsShort keeps the tutorial's promise: twelve plain commands between installing iwx and WordPress.
func TestTutorialIsShort(t *testing.T) {
	page, err := os.ReadFile("../../man/iwx-tutorial.7")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "\n.Sh THE CLUSTER\n")
	text, _, _ = strings.Cut(text, "\n.Sh WORDPRESS\n")
	typed := regexp.MustCompile(`(?m)^\w+# (.*)`).FindAllStringSubmatch(strings.ReplaceAll(text, "\\e\n", ""), -1)
	if len(typed) != 12 {
		t.Errorf("%d commands", len(typed))
	}
	for _, command := range typed {
		if !strings.HasPrefix(command[1], "iwx-") || strings.ContainsAny(command[1], "|;&<>") {
			t.Errorf("not one command of iwx: %s", command[1])
		}
	}
}

// TestExistingIsShort keeps the promise of iwx-existing(7): fifteen commands until the cluster serves.
func TestExistingIsShort(t *testing.T) {
	page, err := os.ReadFile("../../man/iwx-existing.7")
	if err != nil {
		t.Fatal(err)
	}
	text, _, _ := strings.Cut(string(page), "\n.Sh MONITORING\n")
	if count := len(manual.Examples(text)); count != 15 {
		t.Errorf("%d commands", count)
	}
}

// TestSecondServerIsShort keeps the guide's promise for nginx and virtual mailboxes: fourteen commands, and four for certbot.
func TestSecondServerIsShort(t *testing.T) {
	page, err := os.ReadFile("../../man/iwx-existing.7")
	if err != nil {
		t.Fatal(err)
	}
	count := func(from, to string) int {
		_, text, _ := strings.Cut(string(page), "\n"+from+"\n")
		text, _, _ = strings.Cut(text, "\n"+to+"\n")
		return len(manual.Examples(text))
	}
	own := count(".Sh NGINX AND VIRTUAL MAILBOXES", ".Ss A new customer")
	nodes := count(".Sh THE NODES", ".Sh LOAD BALANCING")
	certbot := count(".Sh CERTIFICATES", ".Sh MAIL")
	if own+nodes != 14 || certbot != 4 {
		t.Errorf("%d commands, and %d for certbot", own+nodes, certbot)
	}
}

// TestShortPathUsesOnlyTheBasicTools keeps hosting out of the tutorial's first path.
func TestShortPathUsesOnlyTheBasicTools(t *testing.T) {
	page, err := os.ReadFile("../../man/iwx-tutorial.7")
	if err != nil {
		t.Fatal(err)
	}
	list, err := commands(string(page), "THE SHORT PATH")
	if err != nil {
		t.Fatal(err)
	}
	basic := []string{"iwx-cluster-setup", "iwx-node", "iwx-lb", "iwx-queue", "iwx-queued"}
	toolName := regexp.MustCompile(`iwx-[a-z-]+( enable)?`)
	for _, command := range list {
		for _, tool := range toolName.FindAllString(command.text, -1) {
			if !slices.Contains(basic, tool) {
				t.Errorf("the short path runs %s", tool)
			}
		}
	}
}
