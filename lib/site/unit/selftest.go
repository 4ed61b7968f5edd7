package unit

import (
	"context"
	"errors"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/wait"
)

// SelfTest takes the place of a domain in the unit of package selftest. That unit is not among Domains, and does not
// outlast a boot.
const SelfTest = "self-test"

// PutSelfTest stores the self-test's unit, or removes it if s is nil, and has the daemon load it. It does not start
// the daemon.
func (u Units) PutSelfTest(ctx context.Context, s *Site) (err error) {
	switch file := u.File(SelfTest); {
	case s != nil:
		err = atomicfile.Write(file, []byte(s.encode()), 0o600)
	case !atomicfile.Exists(file):
		return nil
	default:
		err = atomicfile.Remove(file)
	}
	if err != nil {
		return err
	}
	return u.request(ctx, []string{SelfTest}, loadLimit)
}

// Ping fails unless the daemon responds.
func (u Units) Ping(ctx context.Context) error {
	return u.request(ctx, []string{}, 5*time.Second)
}

// reloadGap is how long a request waits for the control socket. That is closed while the daemon reloads, although the
// sites' sockets stay open and lose no request.
const reloadGap = 1500 * time.Millisecond

func (u Units) request(ctx context.Context, domains []string, limit time.Duration) error {
	var answer string
	err := wait.Poll(ctx, reloadGap, 50*time.Millisecond, func() (bool, error) {
		return ask(ctx, u.ControlSocket(), domains, &answer, limit) == nil, nil
	})
	switch {
	case err != nil:
		return errors.New("it is not running, or does not respond")
	case answer != "":
		return errors.New(answer)
	}
	return nil
}
