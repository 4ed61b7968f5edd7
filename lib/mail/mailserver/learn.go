package mailserver

import (
	"context"
	_ "embed"
	"errors"
	"path/filepath"
	"strings"

	"iwx/lib/sys/atomicfile"
)

const bayesFile = "classifier-bayes.conf"

// bayesConf is that file of rspamd. By default the classifier needs Redis, and is off without it.
const bayesConf = head + `backend = "sqlite3";
cache {
  name = "sqlite3";
  path = "${DBDIR}/learn_cache.sqlite";
}
statfile {
  symbol = "BAYES_HAM";
  path = "${DBDIR}/bayes.ham.sqlite";
  spam = false;
}
statfile {
  symbol = "BAYES_SPAM";
  path = "${DBDIR}/bayes.spam.sqlite";
  spam = true;
}
`

// classifierRules follow policyRules in rspamd.
//
//go:embed classifier.lua
var classifierRules string

// hasOwnBayes reports whether the administrator has set up the classifier or Redis. bayesConf would discard what
// it has learned.
func (p Places) hasOwnBayes() bool {
	for _, dir := range []string{"local.d", "override.d"} {
		for _, name := range []string{bayesFile, "statistic.conf", "redis.conf"} {
			if text, _ := atomicfile.ReadText(filepath.Join(p.Rspamd, dir, name)); text != "" && !strings.HasPrefix(text, mark) {
				return true
			}
		}
	}
	return false
}

// learnScript is the Sieve script for a message that a user moves into or out of Junk. To delete spam is not to call
// it good mail, and mail clients have several names for their trash.
const learnScript = `require ["copy", "environment", "imapsieve", "vnd.dovecot.pipe"];
if environment :is "imap.mailbox" "Junk" {
  pipe :copy "learn" ["spam"];
} elsif not environment :matches "imap.mailbox" ["*Trash*", "*Deleted*", "*Junk*", "*Spam*"] {
  pipe :copy "learn" ["ham"];
}
`

func (p Places) learnRules() string   { return filepath.Join(p.Dovecot, "iwx/learn.sieve") }
func (p Places) learnProgram() string { return filepath.Join(p.Dovecot, "iwx/bin/learn") }

// writeLearning writes that script and the program that it runs, and compiles the script: the accounts cannot.
func (s *server) writeLearning(ctx context.Context) error {
	program := `#!/bin/sh
# Written by iwx-mail(8): teaches rspamd a message as spam or ham. The move succeeds even without rspamd.
PATH=/usr/bin:/bin
rspamc --connect '` + s.Controller() + `' --timeout 5 "learn_$1" >/dev/null 2>&1
exec cat >/dev/null
`
	if err := errors.Join(atomicfile.MkdirAll(filepath.Dir(s.learnProgram()), 0o755), writeIfChanged(s.learnProgram(), program, 0o755)); err != nil {
		return err
	}
	return s.writeScript(ctx, s.learnRules(), learnScript)
}
