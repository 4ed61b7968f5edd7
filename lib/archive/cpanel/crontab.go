package cpanel

import (
	"slices"
	"strings"

	"iwx/lib/site/crontab"
	"iwx/lib/sys/input"
)

var (
	panelPHP = input.Pattern(`(^|[\s;&|("'=` + "`" + `])(?:` +
		`(?:/opt/cpanel/ea-php\d+/root(?:/usr)?|/opt/alt/php\d+/usr|/usr/local/cpanel/3rdparty(?:/php/\d+)?|/usr/local)/bin/(?:ls)?php(?:-cli|-cgi)?|` +
		`/usr/bin/php-c[lg]i|(?:/usr(?:/local)?/bin/)?ea-php\d+)($|[\s;&|)"'])`)
	panelShell   = input.Pattern(`^SHELL\s*=.*/(jailshell|noshell)\b.*`)
	panelProgram = input.Pattern(`/(usr/local/cpanel|opt/cpanel|opt/alt)/`)
)

// readCrontab replaces cPanel's PHP and shell. Lines that cannot work here become comments.
func (t *translator) readCrontab() {
	var out strings.Builder
	var versions []string // of PHP
	jobs := 0
	for line := range strings.Lines(string(input.Text(t.read("cron/" + t.account.User)))) {
		version := versionIn(strings.Replace(panelPHP().FindString(line), "/alt/", "/alt-", 1))
		line = panelPHP().ReplaceAllString(strings.TrimSpace(line), "${1}/usr/bin/php${2}")
		line = panelShell().ReplaceAllString(line, "SHELL=/bin/bash")
		table, err := crontab.Parse("", line+"\n@daily true\n") // a crontab needs a job
		switch {
		case err != nil:
			t.skip("the crontab line %.200q is disabled: %s", line, strings.TrimPrefix(err.Error(), ":1: "))
			line = disabled + line
		case len(table.Jobs()) > 1 && panelProgram().MatchString(line):
			t.skip("the crontab line %.200q is disabled: it needs cPanel's software", line)
			line = disabled + line
		default:
			jobs += len(table.Jobs()) - 1
			if version != "" && line[0] != '#' && !slices.Contains(versions, version) {
				versions = append(versions, version)
			}
		}
		if out.WriteString(strings.ToValidUTF8(line, "?") + "\n"); out.Len() > crontab.MaxSize {
			t.skip("the crontab is left out: it is larger than %d KiB", crontab.MaxSize>>10)
			return
		}
	}
	if versions != nil {
		t.skip("cron jobs that called PHP %s now call /usr/bin/php, the server's default version", strings.Join(versions, " or "))
	}
	if jobs > 0 {
		t.account.Crontab = out.String()
	}
}
