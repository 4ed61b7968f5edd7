package harness

import (
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/testenv"
)

// freshPostfix and freshMaster are the configuration of a Postfix that nobody has changed, with its files
// below a root directory. It asks no name server, and no mail leaves: nothing listens at the relayhost.
const freshPostfix = `
compatibility_level = 3.6
queue_directory = ROOT/spool
data_directory = ROOT/data
inet_protocols = ipv4
smtpd_peername_lookup = no
disable_dns_lookups = yes
relayhost = [127.0.0.1]:1
alias_maps =
maillog_file = ROOT/var/log/mail.log
maillog_file_prefixes = ROOT
`

const freshMaster = `pickup unix n - n 60 1 pickup
cleanup unix n - n - 0 cleanup
qmgr unix n - n 1 1 qmgr
tlsmgr unix - - n 1000? 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
verify unix - - n - 1 verify
flush unix n - n 1000? 0 flush
proxymap unix - - n - - proxymap
smtp unix - - n - - smtp
relay unix - - n - - smtp
showq unix n - n - - showq
error unix - - n - - error
discard unix - - n - - discard
retry unix - - n - - error
local unix - n n - - local
lmtp unix - - n - - lmtp
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
`

// freshMail runs a dovecot and a postfix below a root directory, at all addresses in the second argument,
// for iwx-mail to configure. Their own settings that it keeps are the places of their files.
func freshMail(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: freshmail ROOT ADDRESSES")
	}
	root, addr := ts.MkAbs(args[0]), strings.Fields(args[1])[0]
	layOut(ts, args, "etc/dovecot/dovecot.conf", testenv.DovecotConfig(dovecotConfig), "etc/dovecot/conf.d", "run/dovecot", "var/log", "mail",
		"run/dovecot/srv.managesieve-login") // Dovecot 2.4 creates it only at a restart, which is left to systemd
	layOut(ts, args, "etc/dovecot/local.conf", "base_dir = ROOT/run/dovecot\nstate_dir = ROOT/run/dovecot\nlog_path = ROOT/var/log/dovecot.log\nauth_verbose = yes\n")
	layOut(ts, args, "etc/postfix/main.cf", freshPostfix+"smtp_bind_address = "+addr+"\nmyhostname = "+filepath.Base(root)+".example\n", "spool", "data")
	master := freshMaster
	for _, addr := range strings.Fields(args[1]) {
		master += addr + ":smtp inet n - n - - smtpd\n"
	}
	layOut(ts, args, "etc/postfix/master.cf", master)
	owner, err := user.Lookup("postfix")
	ts.Check(err)
	uid, err := strconv.Atoi(owner.Uid)
	ts.Check(err)
	ts.Check(os.Chown(filepath.Join(root, "data"), uid, 0))
	config := filepath.Join(root, "etc/postfix")
	if out, err := exec.Command("postfix", "-c", config, "check").CombinedOutput(); err != nil {
		ts.Fatalf("postfix: %v\n%s", err, out)
	}
	startStandIn(ts, root)
	showLog(ts, filepath.Join(root, "var/log/mail.log"))
	showLog(ts, filepath.Join(root, "var/log/dovecot.log"))
	service(ts, root, addr+":143", exec.Command("dovecot", "-F", "-c", filepath.Join(root, "etc/dovecot/dovecot.conf")))
	service(ts, root, addr+":25", exec.Command("/usr/lib/postfix/sbin/master", "-c", config, "-d"))
}

// rspamd runs a rspamd with the configuration of the distribution, and that below a root directory. It asks only a
// name server at its address, where a script may have one.
func rspamd(ts *testscript.TestScript, neg bool, args []string) {
	if neg && len(args) != 1 || !neg && len(args) < 2 {
		ts.Fatalf("usage: rspamd ROOT ADDR [MODULE...] | ! rspamd ROOT")
	}
	root := ts.MkAbs(args[0])
	endStandIn(ts, root)
	if neg {
		return
	}
	filters := strings.Join(append([]string{"dkim"}, args[2:]...), ",") // The other built-in modules slow down its start.
	layOut(ts, args, "etc/rspamd/override.d/options.inc", "dns {\n  nameserver = [\"ADDR:53\"];\n}\nfilters = \""+filters+"\";\nurl_tld = \"ROOT/run/rspamd/suffixes\";\ndisable_hyperscan = true;\ncontrol_socket = \"ROOT/run/rspamd/control mode=0600\";\n", "run/rspamd")
	layOut(ts, args, "run/rspamd/suffixes", "example\norg\n")                           // it would compile all of them for a minute
	for _, module := range []string{"asn", "fuzzy_check", "phishing", "rbl", "surbl"} { // they ask servers elsewhere
		layOut(ts, args, "etc/rspamd/override.d/"+module+".conf", "enabled = false;\n")
	}
	layOut(ts, args, "etc/rspamd/override.d/dkim.conf", "check_local = true;\n") // all addresses here are local

	// Loading all languages takes most of its start-up time.
	layOut(ts, args, "etc/rspamd/rspamd.conf.override", "lang_detection {\n  languages_enable = [\"en\"];\n}\n")

	// With its own test patterns, rspamd would skip all rules, including those of iwx.
	layOut(ts, args, "etc/rspamd/override.d/multimap.conf", "TEST_PATTERN {\n  type = content;\n  filter = text;\n  regexp = true;\n  map = \"ROOT/run/rspamd/patterns\";\n  score = 100;\n}\n")
	layOut(ts, args, "run/rspamd/patterns", "/YJS.*GTUBE/\n")
	owner, err := user.Lookup("_rspamd")
	ts.Check(err)
	uid, err := strconv.Atoi(owner.Uid)
	ts.Check(err)
	dir := filepath.Join(root, "run/rspamd")
	ts.Check(os.Chown(dir, uid, 0))
	service(ts, root, milterSocket(root), exec.Command("rspamd", "-f", "-c", "/etc/rspamd/rspamd.conf", "-u", "_rspamd", "-g", "_rspamd",
		"--var=LOCAL_CONFDIR="+filepath.Join(root, "etc/rspamd"), "--var=DBDIR="+dir, "--var=RUNDIR="+dir, "--var=LOGDIR="+dir))
}

// postsrsd runs a postsrsd with the settings that iwx-mail has written below a root directory.
func postsrsd(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: postsrsd ROOT ADDR")
	}
	root := ts.MkAbs(args[0])
	service(ts, root, args[1]+":10001", exec.Command("sh", "-c", `. etc/default/postsrsd && exec postsrsd -d "$SRS_DOMAIN" -s "$SRS_SECRET" -l "$SRS_LISTEN_ADDR"`))
}
