package crontab

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/job"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// schedules returns valid schedules, with their next time after a Sunday, 10:00.
func schedules() map[string]string {
	return map[string]string{
		"*/5 * * * *": "2026-12-20 10:05", "1-10/3 * * * *": "2026-12-20 10:01", "*,5 * * * *": "2026-12-20 10:01",
		"0 3 * * 7": "2026-12-27 03:00", "0 3 * * 0": "2026-12-27 03:00", "0 3 * * 5-7": "2026-12-25 03:00", "0 3 * * Mon-fri": "2026-12-21 03:00",
		"0 3 * JAN,feb *": "2027-01-01 03:00", "0 0 29 2 *": "2028-02-29 00:00",
		"0 0 1 * mon": "2026-12-21 00:00", // either day, crontab(5)
		"@hourly":     "2026-12-20 11:00", "@daily": "2026-12-21 00:00", "@midnight": "2026-12-21 00:00",
		"@weekly": "2026-12-27 00:00", "@monthly": "2027-01-01 00:00", "@yearly": "2027-01-01 00:00", "@annually": "2027-01-01 00:00",
	}
}

func TestNext(t *testing.T) {
	now := time.Date(2026, 12, 20, 10, 0, 0, 0, time.UTC)
	for schedule, want := range schedules() {
		table, err := Parse("tab", schedule+"\t php  wp-cron.php")
		if err != nil {
			t.Errorf("%s: %v", schedule, err)
			continue
		}
		j := table.Jobs()[0]
		if next := j.Next(now).Format("2006-01-02 15:04"); next != want || j.Command != "php  wp-cron.php" {
			t.Errorf("%s: %q at %s, want %s", schedule, j.Command, next, want)
		}
	}
}

// TestErrorsNameTheirLine: all errors are returned at once.
func TestErrorsNameTheirLine(t *testing.T) {
	const form = " is not of the form 5, 1-5, */5 or 1,3,5, with numbers in "
	for line, want := range map[string]string{
		"60 * * * * x":                           `minute "60"` + form + "0..59",
		"0 24 * * * x":                           `hour "24"` + form + "0..23",
		"0 0 0 * * x":                            `day "0"` + form + "1..31",
		"0 0 * 13 * x":                           `month "13"` + form + "1..12",
		"0 0 * * 8 x":                            `weekday "8"` + form + "0..7",
		"5/15 * * * * x":                         `minute "5/15"` + form + "0..59",
		"5-1 * * * * x":                          `minute "5-1"` + form + "0..59",
		"*/0 * * * * x":                          `minute "*/0"` + form + "0..59",
		"1,,3 * * * * x":                         `minute "1,,3"` + form + "0..59",
		"? * * * * x":                            `minute "?"` + form + "0..59",
		"0 jan * * * x":                          `hour "jan"` + form + "0..23",
		"0 0 * mon * x":                          `month "mon"` + form + "1..12",
		"0 0 L * * x":                            `day "l"` + form + "1..31",
		"0 0 30 2 * x":                           `the schedule "0 0 30 2 *" never matches`,
		"@reboot x":                              "@reboot is not one of @hourly, @daily, @weekly, @monthly or @yearly",
		"* * * * *":                              `expected "MINUTE HOUR DAY MONTH WEEKDAY COMMAND" or "@daily COMMAND"`,
		"php wp-cron.php":                        `expected "MINUTE HOUR DAY MONTH WEEKDAY COMMAND" or "@daily COMMAND"`,
		"*/5 *\u00a0* * * php x.php":             "it contains U+00A0, probably pasted from a web page or document: retype it, or quote it",
		"CRON_TZ=UTC":                            "CRON_TZ cannot be set",
		`A="it's`:                                "the value of A contains both single and double quotes",
		"* * * * * a\x00b":                       "it is not valid UTF-8",
		"* * * * * a\xffb":                       "it is not valid UTF-8",
		"* * * * * a\x1b[m":                      "it is not valid UTF-8",
		"* * * * * " + strings.Repeat("x", 1000): "it is 1010 bytes long, but cron(8) ignores lines longer than 990: put the commands in a script",
	} {
		_, err := Parse("tab", "# a comment\n\n"+line+"\n0 0 * * * ok\n"+line)
		want := "tab:3: " + want + "\ntab:5: " + want
		if err == nil || err.Error() != want {
			t.Errorf("%.40q: %v\nwant %s", line, err, want)
		}
	}
	for _, text := range []string{"", "# nothing\n", "MAILTO=root\n"} {
		if _, err := Parse("tab", text); err == nil || err.Error() != "tab: contains no jobs" {
			t.Errorf("%q: %v", text, err)
		}
	}
	if _, err := Parse("tab", strings.Repeat("0 0 * * * x\n", 10_000)); err == nil {
		t.Error("a crontab has any size")
	}
}

// crontabOf returns a valid crontab with all that is special.
func crontabOf() string {
	text := "# comment\n\nMAILTO=\"\"\nPATH = /usr/bin:/bin\n'A'='say \"x\"'\nB=it's\nC=\nSHELL=/bin/bash\n"
	for schedule := range schedules() {
		text += " " + schedule + " echo 50\\% \"$A\" 'b' %input\n"
	}
	return text + "* * * * * " + strings.Repeat("x", maxLine-10)
}

// TestCronAcceptsCrontabs: cron(8) accepts every crontab that Parse accepts.
func TestCronAcceptsCrontabs(t *testing.T) {
	testenv.Need(t, "crontab")
	c := Cron{Paths: host.At(""), Shell: "/usr/libexec/iwx/iwx-job"}
	text, err := c.render(Source{Site: &site.Site{Domain: "example.org", Account: site.Account{User: "example", UserSettings: site.UserSettings{Crontab: crontabOf()}}}})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "crontab", "-n", "-") // it takes the user for a part of the command
	cmd.Stdin = strings.NewReader(text)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%s\n%s", out, text)
	}
}

// TestJobNames: jobs with the same command but different variables or input have different names.
func TestJobNames(t *testing.T) {
	text, err := Cron{}.render(Source{Site: &site.Site{Account: site.Account{User: "u", UserSettings: site.UserSettings{Crontab: "@daily x\n@daily x%1\n@daily x%2\nA=1\n@daily x\nA=2\n@daily x\n@weekly x"}}}})
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]int{}
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, job.NameVar+"=") {
			names[line]++
		}
	}
	if len(names) != 5 { // the schedule makes no difference
		t.Errorf("%d names in\n%s", len(names), text)
	}
}

// TestPut: cron has the crontabs of these sites only. Other files stay.
func TestPut(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "etc/cron.d")
	c := Cron{Paths: host.At(root), Shell: "/usr/libexec/iwx/iwx-job"}
	if err := c.Put(nil); err != nil { // without cron
		t.Fatal(err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "php"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	spec := func(user, crontab string) site.Spec {
		return site.Spec{Site: site.Site{Domain: user + ".example", Account: site.Account{User: user, UserSettings: site.UserSettings{Crontab: crontab}}}}
	}
	one, two, suspended := spec("one", "MAILTO=a@one.example\nSHELL=/bin/bash\n@daily  true"), spec("two", "0 3 * * * false\n"), spec("three", "@daily x")
	suspended.Suspended = true
	held := spec("four", "@daily x")
	held.OwnCrontab = "@daily y"
	held.HoldJobs(true)
	put := func(want string, specs ...site.Spec) {
		t.Helper()
		before, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Put(specs); err != nil {
			t.Error(err)
		}
		files, err := filepath.Glob(dir + "/*")
		if err != nil {
			t.Fatal(err)
		}
		for i := range files {
			files[i] = filepath.Base(files[i])
		}
		if got := strings.Join(files, " "); got != want {
			t.Errorf("there are %s, want %s", got, want)
		}
		after, err := os.Stat(dir)
		if err != nil {
			t.Fatal(err)
		}
		if before.ModTime().Unix() == after.ModTime().Unix() {
			t.Error("cron does not notice the change")
		}
	}
	put("iwx-one iwx-two php", one, two, suspended, held, spec("four", ""))
	text, err := os.ReadFile(filepath.Join(dir, "iwx-one"))
	if err != nil {
		t.Fatal(err)
	}
	want := "# The jobs of site one.example. iwx-queued(8) writes this file on the server that runs them.\n" +
		"SHELL=\"/usr/libexec/iwx/iwx-job\"\nIWX_LEASE=\"" + root + "/run/iwx-jobs/lease\"\n" +
		"IWX_JOB_LOG=\"" + root + "/.iwx-jobs/one.log\"\n" +
		"MAILTO=\"a@one.example\"\nIWX_SHELL=\"/bin/bash\"\nIWX_JOB=\"b5bea41b6c623f7c\"\nIWX_OVERLAP=\"no\"\n@daily one true\n"
	if string(text) != want {
		t.Errorf("%s\nwant %s", text, want)
	}
	put("iwx-two php", two)
	put("php")
}

// TestLocalhost: only the jobs of a site with Localhost get the PHP settings for it.
func TestLocalhost(t *testing.T) {
	for _, on := range []bool{false, true} {
		text, err := Cron{Paths: host.At("")}.render(Source{Site: &site.Site{Account: site.Account{User: "u", UserSettings: site.UserSettings{Crontab: "@daily php job.php"}, Localhost: on}}})
		if err != nil || strings.Contains(text, "\nPHP_INI_SCAN_DIR=\":/etc/iwx-localhost\"\n") != on {
			t.Errorf("%v: %v\n%s", on, err, text)
		}
	}
}

// TestPHP: jobs find the site's PHP first, and add its settings to those for localhost.
func TestPHP(t *testing.T) {
	s := site.Site{Account: site.Account{User: "u", UserSettings: site.UserSettings{Crontab: "@daily php job.php"}, Localhost: true}, Settings: site.Settings{PHP: "8.1"}}
	text, err := Cron{Paths: host.At("")}.render(Source{Site: &s})
	dir := host.At("").SiteCLI(s.PHPService())
	for _, want := range []string{"\nPATH=\"" + dir + ":/usr/bin:", "\nPHP_INI_SCAN_DIR=\":/etc/iwx-localhost:" + dir + "\"\n"} {
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("%q is missing: %v\n%s", want, err, text)
		}
	}
}

func jobsOf(t *testing.T, own bool, text string) []Job {
	t.Helper()
	s := Source{&site.Site{}, own}
	*s.Text() = text
	table, err := s.Parse()
	if err != nil {
		t.Fatal(err)
	}
	return table.Jobs()
}

// TestIdenticalLines checks that each line has a lock, and that the first two keep those of version 0.1.
func TestIdenticalLines(t *testing.T) {
	text := strings.Repeat("* * * * * true\n", 4)
	jobs, names := append(jobsOf(t, false, text), jobsOf(t, true, text)...), map[string]bool{}
	for _, j := range jobs {
		names[j.Name] = true
	}
	if len(names) != 8 || jobs[0].Name != "b5bea41b6c623f7c" || jobs[1].Name != "b6521d366f9f7994" {
		t.Errorf("got %v", jobs)
	}
}

func TestOverlap(t *testing.T) {
	for text, want := range map[string]bool{
		"@daily php artisan schedule:run":                                true,
		"@daily cd /app && php artisan schedule:run >> /dev/null 2>&1":   true,
		"@daily bash -lc 'cd app; php artisan -q schedule:run' | logger": true,
		"@daily php artisan queue:work --max-time=3600":                  false,
		"@daily php artisan schedule:work":                               false,
		"@daily php artisan schedule:run; php artisan queue:work":        false,
		"@daily while true; do php artisan schedule:run; sleep 60; done": false,
		"IWX_OVERLAP=no\n@daily php artisan schedule:run":                false,
		"IWX_OVERLAP=yes\n@daily true":                                   true,
		"IWX_OVERLAP=yes\nIWX_OVERLAP=\"\"\n@daily true":                 false,
	} {
		if got := jobsOf(t, false, text)[0].Overlap; got != want {
			t.Errorf("%q: overlap is %v", text, got)
		}
	}
	if _, err := Parse("", "IWX_OVERLAP=maybe\n@daily true"); err == nil {
		t.Error("an invalid value was accepted")
	}
}
