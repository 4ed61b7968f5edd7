package command

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"iwx/lib/sys/wait"
)

const (
	recallLimit = 5 * time.Minute // An answer can also depend on something unforeseen, such as a name in DNS.
	maxRecalled = 200

	// A file that has changed so recently could change again without getting another time.
	stableAfter = 2 * time.Second
)

// answer is the output of a command, and what its inputs were.
type answer struct {
	output, stamp string
	age           func() time.Duration
}

var recalled = struct {
	sync.Mutex
	answers map[string]answer // by command line
}{answers: map[string]answer{}}

// Recall is Output for a question that a daemon asks again and again. It runs the program only if that, the host name or
// one of the files has changed since it last succeeded.
func Recall(ctx context.Context, files []string, program string, args ...string) (string, error) {
	key := strings.Join(append([]string{program}, args...), "\x00")
	stamp := stampInputs(program, files)
	recalled.Lock()
	known, found := recalled.answers[key]
	recalled.Unlock()
	if found && known.stamp == stamp && known.age() < recallLimit {
		return known.output, nil
	}
	output, err := Output(ctx, program, args...)
	if err != nil || stamp == "" || stampInputs(program, files) != stamp {
		return output, err
	}
	recalled.Lock()
	defer recalled.Unlock()
	if len(recalled.answers) >= maxRecalled {
		clear(recalled.answers)
	}
	recalled.answers[key] = answer{output: output, stamp: stamp, age: wait.Stopwatch()}
	return output, nil
}

// stampInputs returns a text that changes with the inputs of a program, or "" if one is missing or has just changed.
func stampInputs(program string, files []string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		return ""
	}
	stamp, _ := os.Hostname()
	for _, file := range append([]string{path}, files...) {
		var stat syscall.Stat_t
		err := syscall.Stat(file, &stat)
		if err != nil || wait.FileAge(time.Unix(stat.Ctim.Unix())) < stableAfter {
			return ""
		}
		stamp += fmt.Sprintf(" %x.%x.%x", stat.Ino, stat.Size, stat.Ctim.Nano())
	}
	return stamp
}
