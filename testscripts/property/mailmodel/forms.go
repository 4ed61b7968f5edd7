package mailmodel

import (
	_ "embed"
	"os"
	"strings"
)

//go:embed forms.php
var formsProgram string

// phpMailer is where Debian has the library. The servers get it together with the program.
const phpMailer = "/usr/share/php/libphp-phpmailer/src/PHPMailer.php"

// checkForms has a site's contact forms write to a mailbox, a forward and an outside address. They are scored by rspamd's
// own rules, and all must arrive without a label. The site's one spam must not be forwarded.
func (t *test) checkForms() {
	site, user, server := t.named("hotel"), "hotel"+t.seed, pick(t.scenario, "web1", "manager")
	box, alias, target, outside := "desk@"+site, "owner@"+site, t.outsideAddress(), t.outsideAddress()
	t.addDomain(site) // Once the site has a zone, the key would be published there instead of being printed.
	feed("", "on", "manager", "iwx-site", "add", site, "--user", user, "--wait")
	t.mail(password, "add", box)
	t.mail("", "alias", "add", alias, target)
	t.awaitNode(alias)
	t.addresses[box] = &address{name: box, account: true}

	earlier := len(t.outside.deliveries())
	sent := feed(string(must(os.ReadFile(phpMailer)))+strings.TrimPrefix(formsProgram, "<?php"),
		"on", server, "setpriv", "--reuid", user, "--regid", "65534", "--clear-groups",
		"php", "-d", "sendmail_path=/usr/sbin/sendmail -t -i -f "+user+"@"+site, "--", site, box, alias, outside)
	t.settle(nil)

	copies, authors := tally{}, map[string]string{"spam": "www@" + site}
	copies.expect("spam at "+box+"Junk", true)
	copies.expect("spam at "+outside, true)
	for line := range strings.Lines(sent) {
		name, from, _ := strings.Cut(strings.TrimSpace(line), " ")
		authors[name] = from
		for _, place := range []string{box + "INBOX", target, outside} {
			copies.expect(name+" at "+place, true)
		}
	}
	received := t.outside.deliveries()[earlier:]
	for _, d := range append(t.stored(), received...) {
		if name := d.header("X-Form"); name != "" {
			copies.count(name + " at " + d.to + d.folder)
			why := d.header("X-Spam") + d.header("X-Iwx-Spam")
			if junk := name == "spam" && d.to == box; junk && !strings.Contains(why, "MODEL_SPAM") || !junk && why != "" {
				t.fault("form %s at %s has the label %q", name, d.to, why)
			}
		}
	}
	t.judge("form", copies)
	var jobs []dkimJob
	for _, d := range received {
		jobs = append(jobs, dkimJob{Text: []byte(d.text)})
	}
	for i, signatures := range t.outside.dkim(jobs, t.keys) {
		name, want := received[i].header("X-Form"), ""
		if domain(authors[name]) == site {
			want = site + "=pass"
		}
		if signatures != want || domain(received[i].sender) != site {
			t.fault("form %s has the sender %s and the signatures %q, want %q", name, received[i].sender, signatures, want)
		}
	}
	t.mail("", "discard", "--yes", "--spam")
}
