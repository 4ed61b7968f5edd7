package adhoc

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"iwx/lib/cluster/pki"
	"iwx/lib/queue"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/flock"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Record says who has run what. The records are lines of JSON in a file, not part of the state: a repair must also be
// possible while the state cannot be changed. A command has one line from before it runs, and one with its result.
type Record struct {
	ID      string    `json:"id"` // random; also in the log of each server's daemon
	At      time.Time `json:"at,omitzero"`
	By      string    `json:"by,omitempty"`
	Servers []string  `json:"servers,omitempty"`
	User    string    `json:"user,omitempty"`
	Dir     string    `json:"cwd,omitempty"`
	Env     []string  `json:"env,omitempty"`
	Command string    `json:"command,omitempty"`
	Input   bool      `json:"input,omitempty"`  // it was given standard input, which is not kept
	Result  []string  `json:"result,omitempty"` // see Summarize; nil while it runs, or if the tool was killed

	IsPublic bool `json:"public,omitempty"` // credentials are hidden; earlier versions wrote them down
}

// Limits of the records, in bytes. A full file replaces the one before it.
const (
	maxFile    = 16 << 20
	maxCommand = 64 << 10
)

// The files in host.Paths.Execs.
const currentFile, formerFile = "history", "history.old"

func newRecord(o Options) *Record {
	c := o.Command
	return &Record{
		ID: pki.NewID()[:12], At: c.QueuedAt, By: c.QueuedBy, Servers: o.Servers, User: c.User, Dir: c.Dir, Env: publicEnv(c.Env),
		Command: fault.Shorten(publicLine(c), maxCommand), Input: o.Input != nil, IsPublic: true,
	}
}

// publicLine returns the command on one line, without what looks like a credential, as in the audit record.
func publicLine(c *queue.Command) string { return queue.Join(input.HideCredentials(c.Argv)) }

// publicEnv returns the environment variables without their values.
func publicEnv(env []string) []string {
	return lists.Map(env, func(variable string) string {
		name, _, _ := strings.Cut(variable, "=")
		return name + "=" + input.Hidden
	})
}

// appendRecord adds a line. One that announces a command is on the disk when it returns.
func appendRecord(paths host.Paths, r *Record) error {
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(paths.Execs, 0o700); err != nil {
		return err
	}
	dir, err := flock.Dir(paths.Execs, flock.Lock)
	if err != nil {
		return err
	}
	defer dir.Close()
	path := filepath.Join(paths.Execs, currentFile)
	info, missing := os.Stat(path)
	if missing == nil && info.Size() > maxFile {
		if err := os.Rename(path, filepath.Join(paths.Execs, formerFile)); err != nil {
			return err
		}
		missing = fs.ErrNotExist
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	if last := []byte{'\n'}; missing == nil && info.Size() > 0 {
		if _, _ = file.ReadAt(last, info.Size()-1); last[0] != '\n' { // A full disk has cut the last line short.
			line = append([]byte{'\n'}, line...)
		}
	}
	if _, err = file.Write(append(line, '\n')); err == nil && r.Result == nil {
		err = file.Sync()
	}
	if err == nil && missing != nil {
		err = dir.Sync()
	}
	return err
}

// History returns the records, the oldest first.
func History(paths host.Paths) (list []Record, err error) {
	index := map[string]int{}
	for _, name := range []string{formerFile, currentFile} {
		text, err := os.ReadFile(filepath.Join(paths.Execs, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for line := range bytes.Lines(text) {
			var r Record
			if json.Unmarshal(line, &r) != nil {
				continue // It was cut short, so its command was not run.
			}
			if !r.IsPublic {
				r.Command, r.Env = input.HideCredentials([]string{r.Command})[0], publicEnv(r.Env)
			}
			if i, known := index[r.ID]; known {
				list[i].Result = r.Result
			} else if r.Result == nil {
				index[r.ID], list = len(list), append(list, r)
			}
		}
	}
	return list, nil
}
