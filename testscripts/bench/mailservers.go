package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"iwx/lib/mail"
	"iwx/lib/state"
	"iwx/lib/sys/host"
	"iwx/testscripts/fixtures/load"
)

// The addresses of the mail servers. iwx is compared with plainServer and minimalServer.
const (
	mailManager   = "127.0.0.2"
	mailQuorum    = "127.0.0.3" // Postfix would take 127.0.0.1 for its own address, and relay nothing to it
	plainServer   = "127.0.2.1"
	minimalServer = "127.0.2.2"
	nameServer    = "127.0.0.53"
)

const (
	mailPassword = "correct-horse"
	mailHash     = "{SHA512-CRYPT}$6$saltsalt$K7UFl//Wp07xMvFGF5CNr3JVL52HTe9O9C8NXwEvinkuKFSKIlvZQXSwQoNHq5D.BYsXc7IkvOpvWCBRDof1g1"
	mailDomains  = 300
)

func mailDomain(n int) string  { return fmt.Sprintf("d%d.example", n%mailDomains) }
func mailAccount(n int) string { return fmt.Sprintf("u%d@%s", n, mailDomain(n)) }

// commonFiles keep a server's programs below its root directory. rspamd asks no server but the benchmark's name server.
func commonFiles() map[string]string {
	files := map[string]string{
		"etc/dovecot/local.conf": "base_dir = ROOT/run/dovecot\nstate_dir = ROOT/run/dovecot\nlog_path = ROOT/dovecot.log\n",
		"etc/postfix/main.cf": `compatibility_level = 3.6
queue_directory = ROOT/spool
data_directory = ROOT/data
inet_protocols = ipv4
myhostname = host.example
smtp_bind_address = ADDR
smtpd_peername_lookup = no
disable_dns_lookups = yes
alias_maps =
maillog_file = ROOT/mail.log
maillog_file_prefixes = ROOT
`,
		"etc/postfix/master.cf": `ADDR:smtp inet n - n - - smtpd
pickup unix n - n 60 1 pickup
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n 1000? 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
flush unix n - n 1000? 0 flush
proxymap unix - - n - - proxymap
smtp unix - - n - - smtp
showq unix n - n - - showq
retry unix - - n - - error
lmtp unix - - n - - lmtp
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
`,
		"etc/rspamd/override.d/options.inc":  "dns {\n  nameserver = [\"" + nameServer + ":53\"];\n}\nurl_tld = \"ROOT/etc/rspamd/suffixes\";\ndisable_hyperscan = true;\n",
		"etc/rspamd/override.d/actions.conf": "reject = 150;\nadd_header = 100;\ngreylist = null;\n", // the sender has no DNS records
		"etc/rspamd/suffixes":                "example\n",
	}
	for _, module := range []string{"asn", "fuzzy_check", "phishing", "rbl", "surbl"} {
		files["etc/rspamd/override.d/"+module+".conf"] = "enabled = false;\n"
	}
	return files
}

// minimalFiles add a tuned configuration for Dovecot 2.3, Postfix and rspamd with TLS, the same hashes, the standard
// folders, a scan of each message, and Sieve to file spam.
func minimalFiles(accounts int) map[string]string {
	files := commonFiles()
	for n := range accounts {
		files["etc/dovecot/users"] += mailAccount(n) + ":" + mailHash + "\n"
		files["etc/postfix/users"] += mailAccount(n) + " OK\n"
	}
	for n := range mailDomains {
		files["etc/postfix/users"] += mailDomain(n) + " OK\n"
	}
	files["etc/postfix/main.cf"] += `mydestination =
mynetworks = ADDR
smtpd_relay_restrictions = reject_unauth_destination
virtual_mailbox_domains = hash:ROOT/etc/postfix/users
virtual_mailbox_maps = hash:ROOT/etc/postfix/users
virtual_transport = lmtp:unix:private/dovecot-lmtp
smtpd_milters = inet:ADDR:11332
`
	files["etc/rspamd/local.d/worker-proxy.inc"] = fmt.Sprintf("bind_socket = \"ADDR:11332\";\ncount = %d;\nupstream \"local\" {\n  default = yes;\n  self_scan = yes;\n}\n", max(runtime.NumCPU()/2, 1))
	files["etc/rspamd/local.d/worker-normal.inc"] = "enabled = false;\n"
	files["etc/rspamd/local.d/worker-controller.inc"] = "bind_socket = \"ROOT/run/rspamd/controller mode=0666\";\n"
	files["etc/dovecot/spam.sieve"] = "require \"fileinto\";\nif header :is \"X-Spam\" \"Yes\" { fileinto \"Junk\"; }\n"
	files["etc/dovecot/dovecot.conf"] = fmt.Sprintf(`protocols = imap lmtp
listen = ADDR
ssl_cert = <ROOT/../manager/etc/dovecot/iwx/default.pem
ssl_key = <ROOT/../manager/etc/dovecot/iwx/default.pem
default_client_limit = 10000
default_vsz_limit = 1G
first_valid_uid = 1
mail_location = maildir:~/Maildir
plugin {
  sieve_before = ROOT/etc/dovecot/spam.sieve
}
protocol lmtp {
  mail_plugins = sieve
}
passdb {
  driver = passwd-file
  args = ROOT/etc/dovecot/users
}
userdb {
  driver = static
  args = uid=mail gid=mail home=ROOT/mail/%%d/%%n
}
service imap-login {
  service_count = 0
  process_min_avail = %d
}
service imap {
  process_limit = 5000
}
service lmtp {
  unix_listener ROOT/spool/private/dovecot-lmtp {
    user = postfix
  }
}
!include local.conf
`, runtime.NumCPU())
	files["etc/dovecot/dovecot.conf"] += "namespace inbox {\n  inbox = yes\n"
	for _, folder := range []string{"Drafts", "Sent", "Junk", "Trash"} {
		files["etc/dovecot/dovecot.conf"] += "  mailbox " + folder + " {\n    special_use = \\" + folder + "\n    auto = subscribe\n  }\n"
	}
	files["etc/dovecot/dovecot.conf"] += "}\n"
	return files
}

// plainFiles add what else iwx offers its users: quotas that are checked during SMTP, and a classifier that learns from
// moves into Junk. It uses Redis, as rspamd recommends.
func plainFiles(accounts int) map[string]string {
	files := minimalFiles(accounts)
	files["etc/postfix/main.cf"] += "smtpd_recipient_restrictions = check_policy_service unix:private/quota-status\n"
	files["etc/rspamd/local.d/classifier-bayes.conf"] = "servers = \"ROOT/run/redis\";\n"
	files["etc/dovecot/learn.sieve"] = "require [\"copy\", \"vnd.dovecot.pipe\"];\npipe :copy \"rspamc\" [\"learn_spam\"];\n"
	files["etc/dovecot/dovecot.conf"] = "mail_plugins = quota\n" + files["etc/dovecot/dovecot.conf"] // before any protocol block
	files["etc/dovecot/local.conf"] += `plugin {
  quota = count:User quota
  quota_vsizes = yes
  quota_rule = *:storage=1G
  sieve_plugins = sieve_imapsieve sieve_extprograms
  sieve_global_extensions = +vnd.dovecot.pipe
  sieve_pipe_bin_dir = /usr/bin
  imapsieve_mailbox1_name = Junk
  imapsieve_mailbox1_causes = COPY
  imapsieve_mailbox1_before = ROOT/etc/dovecot/learn.sieve
}
protocol imap {
  mail_plugins = quota imap_quota imap_sieve
}
protocol lmtp {
  mail_plugins = quota sieve
}
service quota-status {
  executable = quota-status -p postfix
  unix_listener ROOT/spool/private/quota-status {
    user = postfix
  }
}
`
	return files
}

// mailCluster is a cluster with mail servers, and two stand-alone servers next to it.
type mailCluster struct {
	*cluster
	programs map[string]map[string]int // PIDs of the main processes, by address and name
}

// write writes files below a server's root directory, replacing the words ROOT and ADDR.
func (c *mailCluster) write(server, addr string, files map[string]string) error {
	root := filepath.Join(c.dir, server)
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(strings.NewReplacer("ROOT", root, "ADDR", addr).Replace(text)), 0o644)); err != nil {
			return err
		}
	}
	return nil
}

// layOut writes the files of a server, and creates the directories of its programs.
func (c *mailCluster) layOut(server, addr string, files map[string]string) error {
	if err := c.write(server, addr, files); err != nil {
		return err
	}
	return c.shell(server, `mkdir -p spool data mail run/rspamd && chmod a+x . .. ../.. etc run && chown postfix data && chown mail mail && chown _rspamd run/rspamd &&
		postfix -c "$PWD/etc/postfix" check`)
}

// shell runs a script in a server's root directory.
func (c *mailCluster) shell(server, script string) error {
	cmd := exec.Command("sh", "-c", script)
	cmd.Dir = filepath.Join(c.dir, server)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return nil
}

// start runs a server's programs until stop, and waits until they answer. milter is the address of its rspamd, if any.
func (c *mailCluster) start(server, addr, milter string) error {
	root := filepath.Join(c.dir, server)
	run := root + "/run/rspamd"
	programs := map[string][]string{
		addr + ":993": {"dovecot", "-F", "-c", root + "/etc/dovecot/dovecot.conf"},
		addr + ":25":  {"/usr/lib/postfix/sbin/master", "-c", root + "/etc/postfix", "-d"},
		milter: {"rspamd", "-f", "-c", "/etc/rspamd/rspamd.conf", "-u", "_rspamd", "-g", "_rspamd",
			"--var=LOCAL_CONFDIR=" + root + "/etc/rspamd", "--var=DBDIR=" + run, "--var=RUNDIR=" + run, "--var=LOGDIR=" + run},
	}
	delete(programs, "")
	if addr == plainServer {
		programs[root+"/run/redis"] = []string{"redis-server", "--port", "0", "--unixsocket", root + "/run/redis", "--unixsocketperm", "666", "--save", ""}
	}
	for at, args := range programs {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
		if err := cmd.Start(); err != nil {
			return err
		}
		if c.programs[addr] == nil {
			c.programs[addr] = map[string]int{}
		}
		c.procs, c.programs[addr][strings.Replace(filepath.Base(args[0]), "master", "postfix", 1)] = append(c.procs, cmd), cmd.Process.Pid
		if err := eventually(args[0]+" answers at "+at, func() bool {
			conn, err := net.Dial(map[bool]string{true: "unix", false: "tcp"}[filepath.IsAbs(at)], at)
			return err == nil && conn.Close() == nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// eventually waits for a condition, for up to two minutes.
func eventually(what string, holds func() bool) error {
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if holds() {
			return nil
		}
	}
	return errors.New("not within two minutes: " + what)
}

// startMail gives the manager, two nodes and the stand-alone servers this many mailboxes, and starts their programs.
func (c *mailCluster) startMail(accounts int) error {
	servers := map[string]string{"manager": mailManager}
	for i := range c.nodes {
		servers[fmt.Sprint("node", i+1)] = fmt.Sprint("127.0.1.", i+1)
	}
	for server, addr := range servers {
		files := commonFiles()
		files["etc/dovecot/dovecot.conf"] = "!include local.conf\n"
		if server == "manager" {
			files["etc/postfix/master.cf"] += mailQuorum + ":smtp inet n - n - - smtpd\n"
		}
		if err := c.layOut(server, addr, files); err != nil {
			return err
		}
	}
	ctx := context.Background()
	store, err := state.OpenAt(ctx, host.At(filepath.Join(c.dir, "manager")))
	if err != nil {
		return err
	}
	defer store.Close()
	key, err := mail.NewKey() // iwx-mail would spend minutes on 300 of them
	var list strings.Builder
	for n := range accounts {
		if n < mailDomains && err == nil {
			err = store.AddMailDomain(ctx, mailDomain(n), key, mail.Route{})
		}
		fmt.Fprintf(&list, "%s:%s\n", mailAccount(n), mailHash)
	}
	if err != nil {
		return err
	}
	if _, err := c.tool("manager", []byte(list.String()), "iwx-mail", "add", "--from", "-", "--quota", "1G"); err != nil {
		return err
	}
	for server, addr := range servers {
		milter := ""
		if server == "manager" {
			milter = filepath.Join(c.dir, server, "spool/iwx-milter/socket")
		}
		if err := eventually(server+" has the accounts", func() bool {
			return c.shell(server, "grep -q ^u0@ etc/dovecot/iwx/accounts && test -e etc/dovecot/iwx/applied") == nil
		}); err != nil {
			return err
		}
		if err := c.start(server, addr, milter); err != nil {
			return err
		}
	}
	for _, s := range []struct {
		server, addr string
		files        map[string]string
	}{{"plain", plainServer, plainFiles(accounts)}, {"minimal", minimalServer, minimalFiles(accounts)}} {
		if err := c.layOut(s.server, s.addr, s.files); err != nil {
			return err
		}
		if err := c.shell(s.server, `postmap -c "$PWD/etc/postfix" etc/postfix/users && sievec -c etc/dovecot/dovecot.conf etc/dovecot/spam.sieve`); err != nil {
			return err
		}
		if err := c.start(s.server, s.addr, s.addr+":11332"); err != nil {
			return err
		}
	}
	load.Pause(5 * time.Second) // the daemons settle
	return errors.Join(c.train("manager", "spool/iwx-controller/socket"), c.train("plain", "run/rspamd/controller"))
}

// train teaches a server's classifier enough messages to take effect, and checks that it does. An untrained one may
// skip its lookups.
func (c *mailCluster) train(server, controller string) error {
	const minLearns = 200 // rspamd's default
	files := map[string]string{"probe": mailText(0, -1)}
	for n := range minLearns + 10 {
		files[fmt.Sprint("ham/", n)] = mailText(n, n)
		files[fmt.Sprint("spam/", n)] = fmt.Sprintf("Subject: Offer %d\n\nBuy cheap watches today and win prize number %[1]d in our great lottery for lucky customers only\n", n)
	}
	if err := c.write(server, "", files); err != nil {
		return err
	}
	return c.shell(server, `ask() { rspamc -n 1 -h "$PWD/`+controller+`" "$@"; }
		{ ask learn_ham ham && ask learn_spam spam; } >learned && ask symbols probe >verdict && grep BAYES_HAM verdict || { tail learned verdict; exit 1; }`)
}

// denyNames answers every DNS query with "no such name", so that rspamd waits for none.
func denyNames(conn net.PacketConn) {
	for packet := make([]byte, 4096); ; {
		n, from, err := conn.ReadFrom(packet)
		if err != nil {
			return
		}
		packet[2], packet[3] = 0x81, 0x83 // RFC 1035 §4.1.1
		_, _ = conn.WriteTo(packet[:n], from)
	}
}
