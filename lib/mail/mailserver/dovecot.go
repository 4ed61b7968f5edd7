package mailserver

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"text/template"

	"iwx/lib/mail"
)

// Places are where the files of a server are. On a server of its own, they begin with the root directory.
type Places struct {
	Etc       string // "/etc"
	Dovecot   string // configuration, "/etc/dovecot"
	Postfix   string // "/etc/postfix"
	Rspamd    string // "/etc/rspamd"
	Counts    string // "/var/lib/rspamd/iwx", see policy.lua
	Queue     string // "/var/spool/postfix"
	Mailboxes string
	Hostname  string // Postfix's myhostname
}

// Accounts returns Dovecot's password file, which begins with the revision.
func (p Places) Accounts() string { return filepath.Join(p.Dovecot, "iwx/accounts") }

// Certificate returns the file with the certificate, and its key, that clients get for a name; "" is for
// names without one of their own.
func (p Places) Certificate(host string) string {
	if host == "" {
		host = "default"
	}
	return filepath.Join(p.Dovecot, "iwx", host+".pem")
}

// clusterCertificate returns the file with Identity.Certificate.
func (p Places) clusterCertificate() string { return filepath.Join(p.Postfix, "iwx/cluster.pem") }

// dovecotConf is dovecot.conf for a Spec. .New is for Dovecot 2.4, else 2.3.
var dovecotConf = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Parse(`{{if .New}}dovecot_config_version = 2.4.0
dovecot_storage_version = 2.4.0
{{end}}# Made by iwx-mail(8): changes are overwritten. Your own settings belong into local.conf.
protocols = imap pop3{{if .HasMailboxes}} lmtp{{end}}{{if .Sieve}} sieve{{end}}
{{if .Listen}}listen ={{range .Listen}} {{.}}{{end}}
{{end}}# A reload, as for a new certificate, ends no connection.
shutdown_clients = no

# The limits follow from the server's memory. A login process serves many connections: by default, each TLS or proxied
# connection would keep one of 100.
default_client_limit = {{.Clients}}
default_vsz_limit = 1G
mail_max_userip_connections = 100
{{range .Logins}}service {{.}}-login {
  {{if $.New}}restart_request_count = unlimited{{else}}service_count = 0{{end}}
  client_limit = 1000
  process_limit = {{$.LoginProcesses}}
{{if eq . "imap"}}  process_min_avail = {{$.LoginWorkers}}
{{end}}}
{{end}}service imap {
  process_limit = {{.Sessions}}
}
service pop3 {
  process_limit = {{.POP3}}
}

# iwx-queued throttles password guessing. Dovecot's own penalty would delay everyone at the guesser's address.
auth_policy_server_url = http://{{.Guard}}/
auth_policy_hash_nonce = iwx
auth_policy_hash_truncate = 0
auth_policy_check_after_auth = no
service anvil {
  unix_listener anvil-auth-penalty {
    mode = 0
  }
}

auth_mechanisms = plain login
ssl = yes
{{if .New}}ssl_server_cert_file = {{.Certificate ""}}
ssl_server_key_file = {{.Certificate ""}}
{{else}}ssl_cert = <{{.Certificate ""}}
ssl_key = <{{.Certificate ""}}
{{end}}{{range .Hosts}}local_name {{.}} {
{{if $.New}}  ssl_server_cert_file = {{$.Certificate .}}
  ssl_server_key_file = {{$.Certificate .}}
{{else}}  ssl_cert = <{{$.Certificate .}}
  ssl_key = <{{$.Certificate .}}
{{end}}}
{{end}}
# The password file names the server that has the mailboxes.
{{if .New}}passdb passwd-file {
  passwd_file_path = {{.Accounts}}
}
userdb passwd-file {
  passwd_file_path = {{.Accounts}}
  fields {
    uid = mail
    gid = mail
    home = {{.Mailboxes}}/%{user | domain}/%{user | username}
  }
}
{{else}}passdb {
  driver = passwd-file
  args = {{.Accounts}}
}
userdb {
  driver = passwd-file
  args = {{.Accounts}}
  override_fields = uid=mail gid=mail home={{.Mailboxes}}/%d/%n
}
{{end}}service auth {
  unix_listener {{.Queue}}/private/iwx-auth {
    mode = 0600
    user = postfix
  }
}
{{if .HasMailboxes}}
{{if .Nodes}}# They say where a client connects from.
login_trusted_networks ={{range .Nodes}} {{.}}{{end}}
{{end}}first_valid_uid = 1
{{if .New}}mail_driver = maildir
mail_path = ~/Maildir
mail_plugins {
  quota = yes
}
quota "User quota" {
  driver = count
  warning full {
    quota_storage_percentage = 90
    execute quota-warning {
      args = %{user}
    }
  }
}
protocol imap {
  mail_plugins {
    imap_quota = yes
  }
}
{{else}}mail_location = maildir:~/Maildir
mail_plugins = quota
plugin {
  quota = count:User quota
  quota_vsizes = yes
  quota_warning = storage=90%% quota-warning %u
}
protocol imap {
  mail_plugins = $mail_plugins imap_quota
}
{{end}}{{if .Sieve}}
# Spam goes into Junk, other mail gets the vacation reply and then the account's rules. The filter
# identifies the account behind a redirect or a reply by its envelope sender.
submission_host = {{.Submission}}
{{if .New}}protocol lmtp {
  mail_plugins {
    sieve = yes
  }
}
sieve_redirect_envelope_from = recipient
sieve_notify_mailto_envelope_from = recipient
sieve_vacation_send_from_recipient = yes
sieve_script spam {
  type = before
  path = {{.Rules}}
}
sieve_script vacation {
  type = before
  path = ~/vacation.sieve
}
sieve_script personal {
  type = personal
  path = ~/sieve
  active_path = ~/.dovecot.sieve
}
{{else}}protocol lmtp {
  mail_plugins = $mail_plugins sieve
}
plugin {
  sieve = file:~/sieve;active=~/.dovecot.sieve
  sieve_before = {{.Rules}}
  sieve_before2 = ~/vacation.sieve
  sieve_redirect_envelope_from = recipient
  sieve_notify_mailto_envelope_from = recipient
  sieve_vacation_send_from_recipient = yes
}
{{end}}
{{end}}# If a mailbox is full, mail for it waits. Its owner gets a message before.
quota_full_tempfail = yes
service quota-warning {
  executable = script {{.QuotaScript}}
  user = mail
  unix_listener quota-warning {
    user = mail
  }
}
namespace inbox {
  inbox = yes
  mailbox Drafts {
    special_use = \Drafts
    auto = subscribe
  }
  mailbox Sent {
    special_use = \Sent
    auto = subscribe
  }
  mailbox Junk {
    special_use = \Junk
    auto = subscribe
  }
  mailbox Trash {
    special_use = \Trash
    auto = subscribe
  }
}
service lmtp {
  unix_listener {{.Queue}}/private/iwx-lmtp {
    mode = 0600
    user = postfix
  }
}
{{end}}
{{.Users}}
!include_try conf.d/99-iwx-*.conf
!include_try local.conf
`))
})

// QuotaScript returns the script that Dovecot runs when a mailbox is nearly full.
func (p Places) QuotaScript() string { return filepath.Join(p.Dovecot, "iwx/quota-warning") }

// quotaScript returns that script. The message arrives even in a full mailbox.
func (s *server) quotaScript() string {
	limit := "plugin/quota=count:User quota:noenforcing"
	if s.dovecot.New {
		limit = "quota_enforce=no"
	}
	return `#!/bin/sh
# Made by iwx-mail(8): tells the owner of a mailbox that it is nearly full.
exec ` + s.libexec + `/dovecot-lda -c ` + s.config() + ` -d "$1" -o log_path=/dev/stderr -o "` + limit + `" <<END
From: <postmaster@${1#*@}>
To: <$1>
Subject: Your mailbox is nearly full
Date: $(date -R)

More than 90% of the space for your mail is in use. Once it is full, new mail waits
for some days and then returns to its senders.

Delete mail that you no longer need, and empty the trash.
END
`
}

// Submission returns where the manager's own programs send mail.
func (s *Spec) Submission() string {
	return s.loopback().String() + ":25"
}

// Features say what the installed Dovecot can do.
type Features struct {
	New   bool // version 2.4 or later, else 2.3
	Sieve bool // with Sieve and ManageSieve
	Capacity
}

// Logins returns the protocols that have a login service.
func (f Features) Logins() []string {
	if f.Sieve {
		return []string{"imap", "pop3", "managesieve"}
	}
	return []string{"imap", "pop3"}
}

// DovecotConf returns dovecot.conf.
func DovecotConf(p Places, s *Spec, f Features) string {
	var b strings.Builder
	err := dovecotConf().Execute(&b, struct {
		Places
		*Spec
		Features
		Users string
	}{p, s, f, usersConf(p, s, f)})
	if err != nil {
		panic(err) // the template does not fit its data
	}
	return b.String()
}

// noPassword is a hash that belongs to no password.
var noPassword = "{SHA512}" + strings.Repeat("A", 86) + "=="

// PasswordFile returns Dovecot's password file. On a node it says that the manager has the mailboxes.
func PasswordFile(d *mail.Directory, s *Spec, v24 bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n", d.Revision)
	for i := range d.Addresses {
		a := &d.Addresses[i]
		if a.IsAlias() {
			continue
		}
		hash, extra := a.Hash, ""
		if a.Suspended {
			hash = noPassword
		}
		switch {
		case !s.HasMailboxes:
			extra = fmt.Sprintf("proxy=y host=%s starttls=any-cert", s.Manager)
			if v24 { // with TLS, 2.4.1 can keep a multiplexed reply until the client's next command
				extra += " proxy_no_multiplex=y"
			}
		case a.Quota != 0 && v24:
			extra = fmt.Sprintf("userdb_quota_storage_size=%dB", a.Quota)
		case a.Quota != 0:
			extra = fmt.Sprintf("userdb_quota_rule=*:bytes=%d", a.Quota)
		}
		fmt.Fprintf(&b, "%s:%s::::::%s\n", a.Name, hash, extra)
		if strings.Contains(a.Name, "'") { // Dovecot 2.3 and 2.4.1 escape the name that they look up
			fmt.Fprintf(&b, "%s:%s::::::%s\n", strings.ReplaceAll(a.Name, "'", `\'`), hash, extra)
		}
	}
	return b.String()
}
