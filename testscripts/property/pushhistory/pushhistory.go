// Package pushhistory runs a seeded history of baseline pushes, renames, deletions, failed checks, skips and undos on a
// real cluster, with nodes that join at random times. Every node must end up with the files of the oldest one, and the
// commands in between must have seen the same files on all.
package pushhistory

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"github.com/rogpeppe/go-internal/testscript"
)

const (
	dir   = "/etc/app"
	check = "! grep -rs BROKEN $IWX_ROOT" + dir
	// look appends the names and contents of the files to a log on the node.
	look = `cd $IWX_ROOT && find etc/app* ! -type d -printf '%p %y %m %l ' -exec head -n 1 {} ';' -printf '\n' 2>/dev/null | sort >>seen`
)

type history struct {
	*testscript.TestScript
	*rand.Rand
	join   func(number int) (root string)
	nodes  []string // their root directories, the oldest first
	pushes []string // their numbers
	step   int
}

// Run runs the steps on the cluster of the manager at $M and the node at $W1. join adds and starts another node.
func Run(ts *testscript.TestScript, seed uint64, steps int, join func(number int) (root string)) {
	h := &history{TestScript: ts, Rand: rand.New(rand.NewPCG(seed, 0)), join: join, nodes: []string{ts.Getenv("W1")}}
	for h.step = range steps {
		h.next()
		h.mayJoin(steps / 3)
	}
	h.mayJoin(1)
	h.must("add", "--wait", "--", look)
	for _, root := range h.nodes[1:] {
		if ts.Exec("diff", "-u", h.nodes[0]+"/seen", root+"/seen") != nil {
			ts.Fatalf("seed %d: %s differs from the oldest node", seed, filepath.Base(root))
		}
	}
}

func (h *history) next() {
	switch name := h.name(); h.IntN(12) {
	case 0, 1, 2:
		h.push(h.write(name, "good"))
	case 3:
		h.write(name, "good")
		h.push(dir)
	case 4:
		_ = os.Rename(h.here(name), h.here(h.name())) // It may not exist.
		h.mirror()
	case 5:
		h.Check(os.RemoveAll(h.here(name)))
		h.push("--delete", name)
	case 6:
		h.changeType()
	case 7:
		h.must("add", "--baseline", "--", look)
	case 8, 9:
		h.fail(name)
	default:
		if n := len(h.pushes); n > 0 && h.queue("undo", "-y", "--wait", h.pushes[max(0, n-1-h.IntN(5)/2)]) != nil {
			if text := h.ReadFile("stderr"); !strings.Contains(text, "already undone") && !strings.Contains(text, "of its files since") {
				h.Fatalf("undo has failed")
			}
		}
	}
}

// changeType turns a path into a file, a directory or a link. It has a tree of its own, which is always mirrored.
func (h *history) changeType() {
	const tree = dir + "-types"
	h.Check(os.RemoveAll(h.here(tree)))
	h.write(tree+"/other", "good")
	if kind := h.IntN(3); kind == 2 {
		h.Check(os.Symlink("other", h.here(tree+"/x")))
	} else {
		h.write(tree+[]string{"/x", "/x/y"}[kind], "good")
	}
	h.push("--delete", tree)
}

// fail pushes a broken file, and deals with the halt in one of the ways that an administrator has.
func (h *history) fail(name string) {
	h.must("wait")
	if h.queue("push", "--baseline", "--nodes-only", "--output", "--check", check, h.write(name, "BROKEN")) == nil {
		h.Fatalf("a broken push has succeeded")
	}
	h.must("list", "--failed", "-H", "-o", "entry")
	entry := strings.TrimSpace(h.ReadFile("stdout"))
	h.write(name, "good")
	h.mayJoin(6)
	if h.IntN(2) == 0 {
		h.must("add", "--baseline", "--", look)
	}
	switch h.IntN(5) {
	case 0:
		h.must("skip", "-y", "web*", entry)
	case 1:
		h.must("cancel", "-y", entry)
	case 2:
		h.must("undo", "-y", entry)
	default:
		h.push(name)
	}
}

func (h *history) mayJoin(oneIn int) {
	if h.IntN(oneIn) == 0 {
		h.Logf("> a node joins")
		h.nodes = append(h.nodes, h.join(len(h.nodes)+1))
	}
}

// mirror pushes the directory with --delete, after which the nodes must have exactly the manager's files.
func (h *history) mirror() {
	h.Check(os.MkdirAll(h.here(dir), 0o755))
	h.push("--delete", dir)
	h.Check(h.Exec("diff", "-r", h.here(dir), h.nodes[0]+dir))
}

func (h *history) push(args ...string) {
	hooks := [][]string{nil, {"--check", check}, {"--reload", "true"}}[h.IntN(3)]
	h.must(append(append([]string{"push", "-y", "--baseline", "--wait"}, hooks...), args...)...)
	h.pushes = append(h.pushes, strings.TrimSpace(h.ReadFile("stdout")))
}

func (h *history) name() string { return dir + []string{"/a", "/b", "/sub/c", "/sub/d"}[h.IntN(4)] }

func (h *history) here(name string) string { return h.Getenv("M") + name }

func (h *history) write(name, text string) string {
	h.Check(os.MkdirAll(filepath.Dir(h.here(name)), 0o755))
	h.Check(os.WriteFile(h.here(name), fmt.Append(nil, text, h.step), 0o600))
	h.Check(os.Chmod(h.here(name), []fs.FileMode{0o600, 0o644}[h.IntN(2)]))
	return name
}

func (h *history) queue(args ...string) error {
	h.Logf("> iwx-queue %.150s", strings.Join(args, " "))
	return h.Exec("iwx-queue", append([]string{"--root", h.Getenv("M")}, args...)...)
}

func (h *history) must(args ...string) { h.Check(h.queue(args...)) }
