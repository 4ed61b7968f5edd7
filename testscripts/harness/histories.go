package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/testscripts/property/pushhistory"
	"iwx/testscripts/property/sequence"
)

// fleet adds, replaces and promotes the servers of a seeded history.
type fleet struct {
	ts    *testscript.TestScript
	added int
}

// newServer returns a root directory and an address that no server has had yet.
func (f *fleet) newServer(name string) (root, address string) {
	f.added++
	return f.ts.MkAbs(fmt.Sprintf("%s.%d", name, f.added)), fmt.Sprint(f.ts.Getenv("BLOCK"), 100+f.added)
}

func (f *fleet) Join(name string) string {
	root, address := f.newServer(name)
	joinNode(f.ts, managerRoot(f.ts), name, root, address)
	return root
}

func (f *fleet) Replace(lost string) string {
	name := nameOf(f.ts, lost)
	root, address := f.newServer(name)
	sendSignal(f.ts, false, []string{"KILL", lost})
	joinNode(f.ts, managerRoot(f.ts), name, root, address, "--rejoin")
	return root
}

func (f *fleet) SwitchOver(root string) { f.changeManager(switchOver, root) }

func (f *fleet) FailOver(root string) { f.changeManager(failOver, root) }

func (f *fleet) SwitchOverToHalted(root string, halt func()) {
	prepareStandby(f.ts, root)
	halt()
	switchOver(f.ts, false, []string{"-as-is", root})
}

func (f *fleet) FailOverToStopped(root string, meanwhile func()) {
	prepareFailover(f.ts, root)
	end(f.ts, false, []string{root})
	meanwhile()
	sendSignal(f.ts, false, []string{"KILL", managerRoot(f.ts)})
	replaceDeadManager(f.ts, root)
}

func (f *fleet) Restore(meanwhile func()) {
	root := managerRoot(f.ts)
	address := strings.TrimSpace(table(f.ts, "iwx-cluster-setup status -H -o address", "--root", root))
	backup := f.ts.MkAbs("history.backup")
	run(f.ts, "iwx-cluster-setup", "--root", root, "backup", backup)
	meanwhile()
	run(f.ts, "iwx-queue", "--root", root, "wait")
	end(f.ts, false, []string{root})

	// Only the disk with the share survives.
	f.ts.Check(os.Rename(root, root+".lost"))
	f.ts.Check(os.MkdirAll(filepath.Dir(filepath.Join(root, share)), 0o755))
	f.ts.Check(os.Rename(filepath.Join(root+".lost", share), filepath.Join(root, share)))
	run(f.ts, "iwx-cluster-setup", "--root", root, "restore", backup, "--key", f.ts.MkAbs("recovery.key"), "--address", address)
	start(f.ts, false, []string{root})
	f.recoverEntries(root)
}

func (f *fleet) RollBack(meanwhile func()) {
	root := managerRoot(f.ts)
	image := f.ts.MkAbs("history.image")
	run(f.ts, "iwx-queue", "--root", root, "wait")
	end(f.ts, false, []string{root})
	f.ts.Check(f.ts.Exec("cp", "-a", root, image))
	start(f.ts, false, []string{root})
	meanwhile()
	run(f.ts, "iwx-queue", "--root", root, "wait")
	end(f.ts, false, []string{root})

	f.ts.Check(os.RemoveAll(root))
	f.ts.Check(os.Rename(image, root))
	start(f.ts, false, []string{root})
	f.recoverEntries(root)
}

// recoverEntries takes back the entries that a manager has lost, once all nodes have noticed that.
func (f *fleet) recoverEntries(root string) {
	const allAhead = `! iwx-node --root "$0" status -H -o state | grep -v -e diverged -e rewound`
	waitFor(f.ts, false, []string{"sh", "-c", allAhead, root})
	waitFor(f.ts, false, []string{"iwx-queue", "--root", root, "recover", "--dry-run"})
	run(f.ts, "iwx-queue", "--root", root, "recover", "--yes", "--key", f.ts.MkAbs("recovery.key"))
}

func (f *fleet) Name(root string) string { return nameOf(f.ts, root) }

func (f *fleet) AwaitEntry(root, entry string) {
	const isDone = `iwx-queue --root "$0" history --entry "$1" -H -o outcome | grep -x done`
	waitFor(f.ts, false, []string{"sh", "-c", isDone, root, entry})
}

func (f *fleet) DropStandby(root string) {
	run(f.ts, "iwx-node", "--root", managerRoot(f.ts), "edit", nameOf(f.ts, root), "--no-standby")
}

// changeManager gives the new standby its backup at once, so that a later failover has to recover the steps in between
// from the nodes' logs.
func (f *fleet) changeManager(command func(*testscript.TestScript, bool, []string), root string) {
	former := managerRoot(f.ts)
	command(f.ts, false, []string{root})
	prepareStandby(f.ts, former)
	backUpEarly(f.ts, former)
}

// pushHistory is the command "push-history SEED [roles|stale|model]".
func pushHistory(ts *testscript.TestScript, neg bool, args []string) {
	const usage = "usage: push-history SEED [roles|stale|model]"
	if neg || len(args) == 0 {
		ts.Fatalf(usage)
	}
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("IWX_PUSH_SEED"), args[0]), 10, 64)
	ts.Check(err)
	switch strings.Join(args[1:], " ") {
	case "":
		pushhistory.Run(ts, seed, 40, &fleet{ts: ts})
	case "roles":
		pushhistory.RunWithRoles(ts, seed, 24, &fleet{ts: ts})
	case "model":
		pushhistory.RunWithModel(ts, seed, 50, &fleet{ts: ts})
	case "stale":
		pushhistory.RunWithStaleManagers(ts, seed, &fleet{ts: ts})
	default:
		ts.Fatalf(usage)
	}
}

// accountHistory is the command "account-history FLAG...". It runs the program sequence with -roles, and changes the
// servers when that asks for it, because the script owns their daemons.
func accountHistory(ts *testscript.TestScript, neg bool, args []string) {
	if neg {
		ts.Fatalf("usage: account-history FLAG...")
	}
	flags := append(args, strings.Fields(ts.Getenv("IWX_SEQUENCE"))...)
	cmd := exec.Command(filepath.Join(toolsDir(), "sequence"), append(flags, "-roles")...)
	var messages bytes.Buffer
	cmd.Dir = ts.MkAbs(".")
	cmd.Env = environ(ts)
	cmd.Stderr = &messages
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	answers, err := cmd.StdinPipe()
	ts.Check(err)
	output, err := cmd.StdoutPipe()
	ts.Check(err)
	ts.Check(cmd.Start())
	ts.Defer(func() { cmd.Process.Kill() })

	servers := &fleet{ts: ts}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		switch request, root, _ := strings.Cut(lines.Text(), " "); request {
		case sequence.SwitchOver:
			servers.SwitchOver(root)
			fmt.Fprintln(answers)
		case sequence.FailOver:
			servers.FailOver(root)
			fmt.Fprintln(answers)
		case sequence.Replace:
			fmt.Fprintln(answers, servers.replaceWebServer(root))
		default:
			fmt.Fprintln(ts.Stdout(), lines.Text())
		}
	}
	if err := cmd.Wait(); err != nil {
		ts.Fatalf("sequence: %v\n%s", err, &messages)
	}
}

// replaceWebServer is like Replace for a node that serves sites. It returns the new root and address, with a space between.
func (f *fleet) replaceWebServer(lost string) string {
	name := nameOf(f.ts, lost)
	root, address := f.newServer(name)
	sendSignal(f.ts, false, []string{"KILL", lost})
	linkShare(f.ts, root)
	apache(f.ts, false, []string{root, address})
	modules(f.ts, false, []string{root, "proxy", "proxy_http", "proxy_fcgi", "headers", "rewrite"})
	fpm(f.ts, false, []string{root, f.ts.Getenv("PHP")})
	named(f.ts, false, []string{root, address})
	freshMail(f.ts, false, []string{root, address})
	joinNode(f.ts, managerRoot(f.ts), name, root, address, "--rejoin")
	return root + " " + address
}
