package crontab

import (
	"context"
	"slices"
	"strings"
	"testing"

	"iwx/lib/sys/testenv"
)

// TestCheck: jobs that cron(8) accepts and that never work are refused, with the line that is right.
func TestCheck(t *testing.T) {
	testenv.Need(t, "bash")
	const page = ", probably pasted from a web page or document: retype it, or quote it"
	for line, want := range map[string]string{
		"*/15 * * * * env –q –O – https://example.org/": "it contains U+2013 '–'" + page,
		"0 3 * * * ls\u00a0-l":                          "it contains U+00A0" + page,
		"@daily echo “x y”":                             "it contains U+201C '“'" + page,
		"*/5 * * * * root ls public_html":               "root is a user name (as in /etc/crontab), not a program; jobs always run as the site's user, so write */5 * * * * ls public_html",
		"@daily u12_3  /bin/ls -l":                      "u12_3 is a user name (as in /etc/crontab), not a program; jobs always run as the site's user, so write @daily /bin/ls -l",
		"SHELL=/usr/local/cpanel/bin/jailshell":         "/usr/local/cpanel/bin/jailshell is not a shell on this server: write SHELL=/bin/sh, or remove the line",
		"MAILTO=ann@example.org # me":                   "cron(8) treats the comment as part of the value: write MAILTO=ann@example.org",
		"0 */5 * * * * ls":                              "the schedule has six fields, but cron(8) expects five: MINUTE HOUR DAY MONTH WEEKDAY",
		`@daily ls \`:                                   "cron(8) does not support backslash continuations: write the command on one line",
		"SHELL=/bin/false":                              "/bin/false is not a shell on this server: write SHELL=/bin/sh, or remove the line",
		"SHELL=bash":                                    "bash is not a shell on this server: write SHELL=/bin/sh, or remove the line",
		`PATH="$HOME/bin:$PATH"`:                        "cron(8) does not expand $HOME in the value of PATH: spell out the value, as in PATH=/usr/local/bin:/usr/bin:/bin",
		"@daily date +%F >>log":                         `cron(8) treats % as the end of the command: write @daily date +\%F >>log`,
		"@daily ls https://example.org/?key=a%2Bb":      `cron(8) treats % as the end of the command: write @daily ls https://example.org/?key=a\%2Bb`,
		"@daily ls https://example.org/a%20b":           `cron(8) treats % as the end of the command: write @daily ls https://example.org/a\%20b`,
		"@daily ls -d key=a%2Bb":                        `cron(8) treats % as the end of the command: write @daily ls -d key=a\%2Bb`,
		"@daily date +week-%V":                          `cron(8) treats % as the end of the command: write @daily date +week-\%V`,
		`@daily tar cf "$(date +%Y\%m).tar" .`:          `cron(8) treats % as the end of the command: write @daily tar cf "$(date +\%Y\%m).tar" .`,
	} {
		if _, err := Check(t.Context(), "tab", line+"\n@daily true"); err == nil || err.Error() != "tab:1: "+want {
			t.Errorf("%s: %v\nwant tab:1: %s", line, err, want)
		}
	}
	if _, err := Check(t.Context(), "tab", "@daily echo 'x"); err == nil || !strings.HasPrefix(err.Error(), "tab:1: /bin/sh cannot parse the command: ") {
		t.Error(err)
	}

	text := `MAILTO=""
PATH=/usr/local/bin:/usr/bin:/bin
@daily cd public_html && ls >/dev/null 2>&1
@daily echo "a – b" 'c “d”' # – e
@daily if true; then ls; fi
@daily cat%Hello%it's me
@daily cat - joe%Dear Joe,%see https://example.org/
@daily date +\%F
@daily A=b bin/own.sh
@daily ~/own.sh
@daily %
SHELL=/bin/bash
@daily diff <(ls) <(ls -a)
@daily no-such-program now
@weekly no-such-program
`
	warnings, err := Check(t.Context(), "tab", text)
	if want := []string{"tab: program no-such-program not found on this server"}; err != nil || !slices.Equal(warnings, want) {
		t.Errorf("%q, %v", warnings, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Check(ctx, "tab", text); err == nil {
		t.Error("it goes on after a signal")
	}
}
