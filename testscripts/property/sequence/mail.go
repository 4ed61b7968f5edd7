package sequence

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail/mailserver"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/testenv"
)

// sink is the script's mailbox for the mail that the accounts send. Its domain belongs to none of them.
const sink = "sink@hoster.example"

// A queuedMessage was submitted by a customer with another customer's address, and has not arrived yet.
type queuedMessage struct{ sender, subject string }

// A grant lets a user send as a mail domain, as long as that stays with its owner.
type grant struct{ user, domain, owner string }

// ownerOfMail returns the user who has a mail domain, or "".
func (w world) ownerOfMail(domain string) string {
	for _, f := range w.parts("", "mail_domains") {
		if f.name == domain {
			return f.user
		}
	}
	return ""
}

// maySign reports whether the mail of a customer may get the signature of a domain.
func (r *run) maySign(customer, domain string) bool {
	owner := r.now.ownerOfMail(domain)
	return owner == customer || slices.Contains(r.grants, grant{customer, domain, owner})
}

// foreignMailDomain chooses a domain for which a user may not be signed.
func (r *run) foreignMailDomain(user string) string {
	isForeign := func(domain string) bool { return !r.maySign(user, domain) }
	return r.pick(lists.Filter(r.now.names("", "mail_domains"), isForeign)...)
}

// grantDomain lets an account send as the domain of another.
func (r *run) grantDomain() {
	user := r.site().user
	domain := r.foreignMailDomain(user)
	r.allow(user, func(seen sighting) bool { return strings.Contains(domain, seen.text) })
	r.do("iwx-account grant %s %s", user, domain)
	r.grants = append(r.grants, grant{user, domain, r.now.ownerOfMail(domain)})
	if !slices.Contains(r.now.list(accountOf(user), "mail_grants"), domain) {
		failf("%s has no grant for %s", user, domain)
	}
}

// endGrants forgets the grants whose account is gone, or whose domain has changed hands. They must not come back.
func (r *run) endGrants() {
	r.grants = slices.DeleteFunc(r.grants, func(g grant) bool {
		return r.now.parts(g.user, "sites") == nil || r.now.ownerOfMail(g.domain) != g.owner
	})
}

// maySend reports whether a customer has an account that is neither deleted nor suspended.
func (r *run) maySend(customer string) bool {
	return r.now.parts(customer, "sites") != nil && r.now.get(accountOf(customer), "account_suspended") == ""
}

// eventually waits until find reports no problem, and otherwise returns the last one.
func eventually(find func() (problem string)) string {
	deadline := time.Now().Add(testenv.Limit(15 * time.Second))
	for {
		problem := find()
		if problem == "" || time.Now().After(deadline) {
			return problem
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// hasFilter reports whether the script runs rspamd, which signs mail and enforces the limits. The one with -roles does not.
func (c *cluster) hasFilter() bool { return c.servers == nil }

// checkMail checks what happens to the mail that is queued, and to any that a customer could send now.
func (r *run) checkMail() {
	if !r.hasFilter() {
		return
	}
	must("iwx-cluster-setup profile") // Otherwise the daemon passes some changes on to rspamd a moment later.
	r.checkQueue()
	r.checkSignatures()
}

// checkSignatures fails unless each UID that a customer has or once had is signed for exactly the domains that it may use.
func (r *run) checkSignatures() {
	users := map[uint32]string{}
	for _, user := range r.now.usersWithSites() {
		users[uidOf(user)] = user
		r.uids[uidOf(user)] = true
	}
	for _, uid := range slices.Sorted(maps.Keys(r.uids)) {
		for _, domain := range r.now.names("", "mail_domains") {
			r.checkSignature(users[uid], uid, domain)
		}
	}
}

// checkSignature checks the signature that a message from a domain gets. user is "" for a former UID.
func (r *run) checkSignature(user string, uid uint32, domain string) {
	signer, deferred := askFilter(uid, domain)
	allowed := user != "" && r.maySend(user)
	switch {
	case signer != "" && !(allowed && r.maySign(user, signer)):
		failf("UID %d (user %q) is signed for %s", uid, user, signer)
	case signer == "" && allowed && r.maySign(user, domain) && !deferred && !r.now.isLocked(user):
		failf("user %s is not signed for %s", user, domain)
	}
}

var signingDomain = regexp.MustCompile(`(?s)\bv=1;.*?\bd=([\w.-]+)`)

// askFilter shows rspamd a message as Postfix would after sendmail(1), which is much quicker than sending it. It has no
// recipients, so that it counts against no limit. The results are the domain of its signature, and whether it has to wait.
func askFilter(uid uint32, domain string) (signer string, deferred bool) {
	message := fmt.Sprintf("Received: by mgr.example (Postfix, from userid %d)\r\n\tid 0A; %s\r\nFrom: owner@%s\r\n\r\nhello\r\n",
		uid, time.Now().Format(time.RFC1123Z), domain)
	request, err := http.NewRequest(http.MethodPost, "http://localhost/checkv2", strings.NewReader(message))
	check(err)
	request.Header.Set("IP", os.Getenv("MGR2"))
	request.Header.Set("From", "owner@"+domain)
	request.Header.Set("Settings", `{"symbols_enabled": ["IWX_SENDER", "DKIM_SIGNED"]}`)
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", os.Getenv("IWX_ROOT")+"/spool/iwx-controller/socket")
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: testenv.Wait()}
	answer, err := client.Do(request)
	check(err)
	defer answer.Body.Close()
	var result struct {
		Action    string
		Signature any `json:"dkim-signature"`
	}
	check(json.NewDecoder(answer.Body).Decode(&result))
	if result.Action == "" {
		failf("rspamd has not checked the message: %s", answer.Status)
	}
	return signerIn(fmt.Sprint(result.Signature)), result.Action == "soft reject"
}

// signerIn returns the domain of the first DKIM signature in a text, or "".
func signerIn(text string) string {
	match := signingDomain.FindStringSubmatch(text)
	if match == nil {
		return ""
	}
	return match[1]
}

// queueMail has a site exceed its hourly limit with mail from another customer's address. What has to wait stays in the
// queue during the following steps.
func (r *run) queueMail() {
	s := r.site()
	if !r.hasFilter() || r.now.isOffline(s) {
		panic(skip{})
	}
	forged := "owner@" + r.foreignMailDomain(s.user)
	r.do("iwx-site edit %s --mail-hourly 1", s.name)
	r.prepare("iwx-cluster-setup profile")
	for i := range 2 {
		message := queuedMessage{s.user, fmt.Sprint("spam-", r.word(), "-", i)}
		r.commands = append(r.commands, fmt.Sprintf("# as %s: sendmail -f %s %s", s.user, forged, sink))
		must(`cat /etc/passwd $IWX_ROOT/etc/passwd >users
			printf 'From: %[1]s\nSubject: %[2]s\n\nhello\n' | unshare --mount sh -ec '
				mount --bind $IWX_ROOT/etc/postfix /etc/postfix; mount --bind users /etc/passwd
				exec setpriv --reuid %[3]d --regid %[3]d --clear-groups sendmail -i -f %[1]s %[4]s'`,
			forged, message.subject, uidOf(s.user), sink)
		r.queued = append(r.queued, message)
	}
	r.checkQueue()
	if !slices.ContainsFunc(r.queued, func(m queuedMessage) bool { return m.sender == s.user }) {
		failf("no mail of %s has had to wait", s.user)
	}
}

// checkQueue has Postfix try the queued messages again. It fails if one arrives with a signature that its sender may not
// use, or is not held although its sender is suspended or deleted.
func (r *run) checkQueue() {
	var waiting []queuedMessage
	for _, message := range r.queued {
		arrived := r.retry(message)
		if arrived == "" {
			waiting = append(waiting, message)
			continue
		}
		text, err := os.ReadFile(arrived)
		check(err)
		if signer := signerIn(string(text)); signer != "" && !r.maySign(message.sender, signer) {
			failf("queued mail of %s has left with the signature of %s", message.sender, signer)
		}
		if !r.maySend(message.sender) {
			failf("queued mail of %s has left, although the account is suspended or deleted", message.sender)
		}
	}
	r.queued = waiting
}

// retry waits until a message is held, has been deferred once more, or has arrived. In the last case it returns its file.
func (r *run) retry(message queuedMessage) (arrived string) {
	root := os.Getenv("IWX_ROOT")
	maildir := root + mailserver.Mailbox(sink) + "/Maildir"
	find := func(dirs string) string {
		out, _, _ := execute(fmt.Sprintf("grep -rlsF -m 1 'Subject: %s' %s | head -n 1", message.subject, dirs), 0)
		return strings.TrimSpace(out)
	}
	attempts := func(file string) int {
		text, err := os.ReadFile(root + "/var/log/mail.log")
		check(err)
		return strings.Count(string(text), path.Base(file)+": to=")
	}
	file, before := "", 0
	problem := eventually(func() string {
		arrived = find(maildir + "/new " + maildir + "/.Junk/new")
		if arrived != "" || find(root+"/spool/hold") != "" {
			return ""
		}
		deferred := find(root + "/spool/deferred")
		switch {
		case deferred == "":
			return "lost"
		case deferred != file:
			file, before = deferred, attempts(deferred)
		case attempts(file) > before && r.maySend(message.sender):
			return ""
		}
		must("postqueue -c $IWX_ROOT/etc/postfix -i %s", path.Base(file))
		return "not held"
	})
	if problem != "" {
		failf("queued mail of %s is %s", message.sender, problem)
	}
	return arrived
}
