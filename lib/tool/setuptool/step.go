package setuptool

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"iwx/lib/cluster/pki"
	"iwx/lib/local"
	"iwx/lib/local/teardown"
	"iwx/lib/state"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/conf"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/systemd"
)

// step is a step of a setup. Steps are taken in order, each only if it is not done yet.
type step struct {
	what string // in the imperative, for the plan: "write /etc/iwx/iwx.toml"
	done func() (bool, error)
	do   func() error
}

// plan prints the steps that are not done.
func (h *thisServer) plan(steps []step) error {
	for _, s := range steps {
		done, err := s.done()
		if err != nil {
			return err
		}
		if !done {
			h.c.Printf("would %s\n", s.what)
		}
	}
	return nil
}

// take takes the steps that are not done, and reports whether there were any.
func (h *thisServer) take(steps []step) (any bool, err error) {
	for _, s := range steps {
		if err := h.c.Err(); err != nil {
			return any, err
		}
		done, err := s.done()
		if err == nil && !done {
			any = true
			ended := h.c.Slow(s.what)
			err = s.do()
			ended()
		}
		if err != nil {
			return any, err
		}
	}
	return any, nil
}

// stateStep makes the state file, in which the next steps note what they make.
func (h *thisServer) stateStep() step {
	return step{
		what: "make the state file " + h.State,
		done: func() (bool, error) { return h.Store != nil, nil },
		do: func() (err error) {
			h.Store, err = state.CreateAt(h.c, h.Paths)
			return err
		},
	}
}

// directories makes the daemon's directories.
func (h *thisServer) directories() step {
	dirs := []string{h.PKI, h.Attempts, h.Run}
	return step{
		what: "make the directories below " + h.Lib + " and " + h.Run,
		done: func() (bool, error) {
			for _, dir := range dirs {
				if isMissing(dir) {
					return false, nil
				}
			}
			return true, nil
		},
		do: func() error {
			for _, dir := range dirs {
				if err := h.makeDir(dir, 0o700); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// makeDir makes a directory, and notes it for reset if it was not there.
func (h *thisServer) makeDir(dir string, mode os.FileMode) error {
	if isMissing(dir) {
		if err := h.note(teardown.Directory, dir); err != nil {
			return err
		}
	}
	return atomicfile.MkdirAll(dir, mode)
}

// note saves, for reset, what the setup is about to make.
func (h *thisServer) note(kind, target string) error {
	return teardown.Note(h.c, h.Store, h.Paths, kind, target, h.c.Now())
}

// configStep writes the settings file with every key commented out, unless
// there is one.
func (h *thisServer) configStep() step {
	path := h.Paths.Config
	return step{
		what: "write " + path + " with every key at its default",
		done: func() (bool, error) { return !isMissing(path), nil },
		do: func() error {
			if err := h.makeDir(filepath.Dir(path), 0o755); err != nil {
				return err
			}
			if err := h.note(teardown.File, path); err != nil {
				return err
			}
			return local.WriteSettings(path, conf.DefaultFile())
		},
	}
}

// unitStep starts units now and at every boot. Without systemd, and with a root directory of its
// own, it does nothing.
func (h *thisServer) unitStep(units ...string) step {
	return step{
		what: "enable and start " + strings.Join(units, " and "),
		done: func() (bool, error) {
			if !h.systemd() {
				return true, nil
			}
			return systemd.IsActive(h.c, units...)
		},
		do: func() error {
			for _, unit := range units {
				if err := h.note(teardown.Unit, unit); err != nil {
					return err
				}
			}
			err := systemd.EnableNow(h.c, units...)
			if err != nil && fault.HintOf(err) == "" {
				err = fault.Hint(err, "everything else is done; fix the cause and run this again")
			}
			return err
		},
	}
}

// keysStep makes the cluster's CA, the manager's own certificate, and the key that signs the log.
// It keeps those of an earlier run.
func (h *thisServer) keysStep() step {
	return step{
		what: "make the cluster's CA, the manager's certificate and the log key in " + h.PKI,
		done: func() (bool, error) {
			for _, load := range []func() error{
				func() error { _, err := h.Keys.CA(); return err },
				func() error { _, err := h.Keys.LogKey(); return err },
				func() error { _, err := h.Keys.LogPublic(); return err },
				func() error { _, err := h.Keys.Certificate(); return err },
			} {
				if err := load(); errors.Is(err, os.ErrNotExist) {
					return false, nil
				} else if err != nil {
					return false, err // setup must not replace a damaged one
				}
			}
			return true, nil
		},
		do: func() error {
			clusterID := pki.NewID() // unless an earlier run has made the CA
			root, err := h.Keys.Root()
			if err == nil {
				clusterID, err = pki.ClusterID(root)
			}
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
			ca, err := h.Keys.EnsureCA(clusterID, h.c.Now())
			if err != nil {
				return err
			}
			if _, err := h.Keys.EnsureLogKey(); err != nil {
				return err
			}
			key, err := h.Keys.EnsureKey()
			if err != nil {
				return err
			}
			cert, err := ca.SignManager(key.Public(), h.c.Now())
			if err != nil {
				return err
			}
			return h.Keys.SaveCertificate(cert)
		},
	}
}
