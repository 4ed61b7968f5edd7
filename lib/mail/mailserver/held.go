package mailserver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/host"
	"iwx/lib/sys/process"
	"iwx/lib/sys/sockets"
	"iwx/lib/sys/systemd"
	"iwx/lib/sys/wait"
)

// A server that changes its role may have messages in its queue that its next settings would return to their senders:
// a former manager does not know the mailboxes any more, and a standby sends mail to the manager that it is now itself.
// So they are put on hold, and go on when this server has a role again.

// held returns the file that lists the messages which Hold has put on hold. Others there are an administrator's.
func (p Places) held() string { return filepath.Join(p.Postfix, "iwx-held") }

// Flush has Postfix try all messages in its queue now, and waits until they are delivered or ctx ends. Without the settings
// of a cluster, it does nothing.
func Flush(ctx context.Context, root string) error {
	p := PlacesAt(root)
	if !p.isOurs() {
		return nil
	}
	flushed := false
	return wait.Until(ctx, wait.Every(200*time.Millisecond), func() (bool, error) {
		waiting, err := p.waiting(ctx)
		if err == nil && waiting != "" && !flushed {
			flushed = true
			_, err = command.Output(ctx, "postqueue", "-c", p.Postfix, "-f")
		}
		return waiting == "", err
	})
}

// StopRelay pauses Postfix and stops Dovecot if they have the settings of a node, before this server takes the quorum IP:
// they would then pass mail and logins to themselves. With the settings of a manager, they serve again.
func StopRelay(ctx context.Context) error {
	p := PlacesAt("")
	if !p.isOurs() {
		return nil
	}
	if relays, err := p.relays(ctx); err != nil || !relays {
		return err
	}
	return errors.Join(systemd.Do(ctx, "stop --no-block", "dovecot.service"), p.pause(ctx))
}

// The setting of main.cf with which pause disables all services.
const pauseSetting, pausedServices = "master_service_disable", "inet unix fifo pass"

// pause has Postfix close its ports and end all its services, until it is reloaded with another main.cf. Stopping and starting
// it would take seconds longer, because it checks all its files then.
func (p Places) pause(ctx context.Context) error {
	queue, err := p.postconf(ctx, "-h", "queue_directory")
	if err != nil {
		return err
	}
	paused := func() (bool, error) {
		conn, err := sockets.DialUnix(ctx, filepath.Join(queue, "public"), "showq")
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist), nil
	}
	if done, _ := paused(); done {
		return nil
	}
	master, err := host.ReadPID(filepath.Join(queue, "pid/master.pid"))
	if err != nil || master == 0 {
		return err
	}
	if _, err := p.postconf(ctx, "-e", pauseSetting+" = "+pausedServices); err != nil {
		return err
	}
	if err := syscall.Kill(master, syscall.SIGHUP); err != nil {
		return fmt.Errorf("pause Postfix: %w", err)
	}
	ctx, cancel := fault.WithTimeout(ctx, time.Minute, "pause Postfix")
	defer cancel()
	return wait.Until(ctx, wait.Every(50*time.Millisecond), func() (bool, error) {
		closed, _ := paused()
		found, err := endServices(master)
		return closed && !found, err
	})
}

// endServices terminates the processes of Postfix's master, and reports whether there were any. The master does that
// itself for a disabled service, and nothing else until they have ended. But Debian 13 does not let it send them
// signals, and one that talks to a lost manager would take up to ten minutes.
func endServices(master int) (found bool, err error) {
	children, err := process.Children(master)
	for _, child := range children {
		if child.Name != "postlogd" { // its type of service stays enabled
			found, _ = true, syscall.Kill(child.PID, syscall.SIGTERM)
		}
	}
	return found, err
}

// relays reports whether Postfix has the settings of a node.
func (p Places) relays(ctx context.Context) (bool, error) {
	domains, err := p.postconf(ctx, "-h", "relay_domains")
	_, table, _ := strings.Cut(domains, ":")
	return table == p.Table("domains"), err
}

// isOurs reports whether Postfix is installed, and has the settings of a cluster.
func (p Places) isOurs() bool {
	_, missing := os.Stat(p.Table("domains"))
	_, removed := exec.LookPath("postsuper")
	return missing == nil && removed == nil
}

// Hold puts the messages in Postfix's queue on hold until this server gets the settings of a manager or a node again, and
// returns how many there are. Repeating it adds those that came since. Without such settings, it adds none.
func Hold(ctx context.Context, root string) (count int, err error) {
	return PlacesAt(root).hold(ctx)
}

func (p Places) hold(ctx context.Context) (count int, err error) {
	list, err := atomicfile.ReadText(p.held())
	if err != nil {
		return 0, err
	}
	if !p.isOurs() {
		return strings.Count(list, "\n"), nil
	}
	waiting, err := p.waiting(ctx)
	if err != nil {
		return strings.Count(list, "\n"), err
	}
	return strings.Count(list+waiting, "\n"), p.holdUntilResume(ctx, waiting)
}

// holdUntilResume puts messages on hold, and adds them to those that resume requeues. ids has a line for each.
func (p Places) holdUntilResume(ctx context.Context, ids string) error {
	if ids == "" {
		return nil
	}
	list, err := atomicfile.ReadText(p.held())
	if err != nil {
		return err
	}
	if err := atomicfile.Write(p.held(), []byte(list+ids), 0o600); err != nil { // first: after a crash, all of them go on
		return err
	}
	return p.postsuper(ctx, ids, "-h", "-")
}

// holdForAliases holds the messages that wait for the aliases and forwards of a domain whose mail is about to be delivered
// here. Postfix expands those only when it queues a message, so it would look for a mailbox of that name, and bounce it.
func (s *server) holdForAliases(ctx context.Context, root string, d *mail.Directory) error {
	if !s.spec.HasMailboxes || !s.isOurs() {
		return nil
	}
	book := newAddressBook(d)
	arriving := map[string]bool{}
	for _, domain := range d.Domains {
		arriving[domain] = true
	}
	for _, line := range readLines(s.Table("domains")) {
		domain, _, _ := strings.Cut(line, " ")
		delete(arriving, domain)
	}
	if len(arriving) == 0 {
		return nil
	}
	queue, _ := Queue(ctx, root) // If Postfix is broken, the new settings may be what repairs it.
	var ids []string
	for _, w := range queue {
		recipient := mail.Base(strings.ToLower(w.To))
		address := book.addresses[recipient]
		isPlainMailbox := address != nil && len(address.Targets()) == 0
		if arriving[mail.Domain(recipient)] && !isPlainMailbox && !w.Held {
			ids = append(ids, w.ID+"\n")
		}
	}
	return s.holdUntilResume(ctx, strings.Join(slices.Compact(ids), ""))
}

// waiting returns the numbers of the messages that Postfix is to deliver, a line each. They are the names of their files.
func (p Places) waiting(ctx context.Context) (list string, err error) {
	queue, err := p.postconf(ctx, "-h", "queue_directory")
	if err != nil {
		return "", err
	}
	paths, err := listSpool(queue, "incoming", "active", "deferred")
	for _, id := range slices.Sorted(maps.Keys(paths)) {
		list += id + "\n"
	}
	return list, err
}

// resume has Postfix deliver what Hold has put on hold, by the present settings.
func (p Places) resume(ctx context.Context) error {
	list, err := atomicfile.ReadText(p.held())
	if err != nil || list == "" {
		return err
	}
	if err := p.postsuper(ctx, list, "-r", "-"); err != nil {
		return err
	}
	// Without this, pickup(8) finds them within a minute.
	_, _ = command.Output(ctx, "postkick", "-c", p.Postfix, "public", "pickup", "W")
	return atomicfile.Remove(p.held())
}

// postsuper runs postsuper(1) for a list of messages. It skips those that are gone.
func (p Places) postsuper(ctx context.Context, list string, args ...string) error {
	_, err := command.Filter(ctx, list, "postsuper", append([]string{"-c", p.Postfix}, args...)...)
	return err
}
