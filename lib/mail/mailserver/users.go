package mailserver

import (
	"path/filepath"
	"strings"
	"sync"
	"text/template"
	"time"
	"unicode/utf8"
)

// checkQuota is the restriction that asks Dovecot whether a mailbox has room. Without an answer, mail is accepted and waits in the queue.
const checkQuota = "check_policy_service { unix:" + managerQuota + ", default_action=DUNNO, try_limit=1, timeout=10s }"

// usersTemplate is the part of dovecot.conf for what users notice: logins, expiry, full mailboxes and learning.
var usersTemplate = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("").Parse(`auth_username_chars = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_@'&{{.UTF8}}"
{{if .New}}# Accounts from other servers keep their hashes, such as MD5-CRYPT.
auth_allow_weak_schemes = yes
{{end}}{{if .HasMailboxes}}{{range $folder, $seconds := .Expire}}{{if $seconds}}namespace inbox {
  mailbox {{$folder}} {
    autoexpunge = {{$seconds}}s
  }
}
{{end}}{{end}}
# Many clients delete mail by copying it to the trash first, which has to work in a full mailbox too.
protocol imap {
{{if .New}}  namespace inbox {
{{range .Trash}}    mailbox "{{.}}" {
      quota_storage_extra = 20G
    }
{{end}}{{else}}  plugin {
{{range $n, $folder := .Trash}}    quota_rule{{$n}} = {{$folder}}:storage=+20G
{{end}}{{end}}  }
}

# Postfix defers mail for a full mailbox while the sender is still connected.
service quota-status {
  executable = quota-status -p postfix
  unix_listener {{.QuotaSocket}} {
    mode = 0600
    user = postfix
  }
}
{{if not .New}}plugin {
{{end}}quota_status_success = DUNNO
quota_status_nouser = DUNNO
quota_status_overquota = "452 4.2.2 Mailbox is full"
quota_status_toolarge = "452 4.2.2 Mailbox is full"
{{if not .New}}}
{{end}}{{if .Sieve}}
# Mail that came through an alias has another address in its header. Lists and automatic mail still get no reply.
{{if .New}}sieve_vacation_check_recipient = no
{{else}}plugin {
  sieve_vacation_dont_check_recipient = yes
}
{{end}}
# rspamd learns from moves into and out of Junk.
{{if .New}}protocol imap {
  mail_plugins {
    imap_sieve = yes
  }
}
sieve_plugins {
  sieve_imapsieve = yes
  sieve_extprograms = yes
}
sieve_global_extensions {
  vnd.dovecot.pipe = yes
}
sieve_pipe_bin_dir = {{.Programs}}
mailbox Junk {
  sieve_script learn-spam {
    type = before
    cause = copy
    path = {{.Learn}}
  }
}
imapsieve_from Junk {
  sieve_script learn-ham {
    type = before
    cause = copy
    path = {{.Learn}}
  }
}
{{else}}protocol imap {
  mail_plugins = $mail_plugins imap_sieve
}
plugin {
  sieve_plugins = sieve_imapsieve sieve_extprograms
  sieve_global_extensions = +vnd.dovecot.pipe
  sieve_pipe_bin_dir = {{.Programs}}
  imapsieve_mailbox1_name = Junk
  imapsieve_mailbox1_causes = COPY
  imapsieve_mailbox1_before = {{.Learn}}
  imapsieve_mailbox2_name = *
  imapsieve_mailbox2_from = Junk
  imapsieve_mailbox2_causes = COPY
  imapsieve_mailbox2_before = {{.Learn}}
}
{{end}}{{end}}{{end}}`))
})

// utf8Bytes returns characters that together have every byte of UTF-8 beyond ASCII. Dovecot checks a login byte by byte,
// and its domain may be in any script.
func utf8Bytes() string {
	var text strings.Builder
	for r := rune(0xc0); r <= 0xff; r++ { // These end in each continuation byte.
		text.WriteRune(r)
	}
	for lead := byte(0xc2); lead <= 0xf0; lead++ {
		r, _ := utf8.DecodeRune([]byte{lead, 0xa5, 0xa5, 0xa5})
		if r == utf8.RuneError { // That would be a surrogate.
			r, _ = utf8.DecodeRune([]byte{lead, 0x95, 0xa5})
		}
		text.WriteRune(r)
	}
	return text.String()
}

// usersConf returns that part.
func usersConf(p Places, s *Spec, f Features) string {
	return render(usersTemplate(), map[string]any{
		"New": f.New, "Sieve": f.Sieve, "HasMailboxes": s.HasMailboxes,
		"Expire":      map[string]int64{"Junk": int64(s.Expiry.Junk / time.Second), "Trash": int64(s.Expiry.Trash / time.Second)},
		"Trash":       map[int]string{2: "Trash", 3: "Deleted Items", 4: "Deleted Messages"}, // the first rule is the quota
		"UTF8":        utf8Bytes(),
		"QuotaSocket": filepath.Join(p.Queue, managerQuota),
		"Programs":    filepath.Dir(p.learnProgram()),
		"Learn":       p.learnRules(),
	})
}
