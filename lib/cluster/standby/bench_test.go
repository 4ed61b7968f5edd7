package standby_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/testenv"
)

// BenchmarkMirror rewrites 50 random files a second, and compares the mirror with repeated runs of plain rsync and with
// lsyncd. Run it with -benchtime 1x; testscripts/bench/README.md explains the figures.
func BenchmarkMirror(b *testing.B) {
	testenv.Need(b, "lsyncd")
	for _, files := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(files), func(b *testing.B) {
			w := newWatched(b, func(dir string) {
				for i := range files {
					if i%100 == 0 {
						must(b, os.MkdirAll(filepath.Dir(dir+numbered(i)), 0o755))
					}
					must(b, os.WriteFile(dir+numbered(i), nil, 0o644))
				}
			})
			unix.Sync()
			b.Run("iwx", func(b *testing.B) {
				w.measure(b, files, func() { time.Sleep(2 * time.Second); w.follow(b) })
				var times []time.Duration
				for range 21 {
					for range 250 {
						must(b, os.WriteFile(w.path+numbered(rand.N(files)), []byte("last"), 0o644))
					}
					must(b, atomicfile.SyncFileSystem(w.path))
					began := time.Now()
					w.run(b)
					times = append(times, time.Since(began))
				}
				slices.Sort(times)
				b.ReportMetric(times[len(times)/2].Seconds(), "final-s")
			})
			b.Run("rsync", func(b *testing.B) {
				w.measure(b, files, func() {
					time.Sleep(2 * time.Second)
					must(b, exec.Command("rsync", "-aHAXS", "--delete", w.path+"/", w.copy).Run())
					must(b, atomicfile.SyncFileSystem(w.copy))
				})
			})
			b.Run("lsyncd", func(b *testing.B) {
				config := filepath.Join(b.TempDir(), "config")
				const text = "sync{default.rsync, source=%q, target=%q, init=false, delay=1, rsync={archive=true}}"
				must(b, os.WriteFile(config, fmt.Appendf(nil, text, w.path, w.copy), 0o600))
				lsyncd := exec.Command("lsyncd", "-nodaemon", config)
				must(b, lsyncd.Start())
				defer lsyncd.Wait()
				defer lsyncd.Process.Kill()
				testenv.Until(b, "lsyncd watches", func() bool {
					_, err := os.Stat(w.copy + "/ready")
					return os.WriteFile(w.path+"/ready", nil, 0o644) == nil && err == nil
				})
				w.measure(b, files, func() { time.Sleep(time.Second / 4); must(b, atomicfile.SyncFileSystem(w.copy)) })
			})
		})
	}
}

func numbered(i int) string { return fmt.Sprintf("/%d/%d/%d", i/10_000, i/100, i) }

// measure writes for 30 seconds, and repeats round until the copy has every write.
func (w *watched) measure(b *testing.B, files int, round func()) {
	const writes = 1500
	var pending sync.Map
	var memory atomic.Int64
	debug.FreeOSMemory()
	before, _ := usage("self")
	go func() {
		tick, first := time.Tick(time.Second/50), rand.N(files)
		for i := range writes {
			name, now := numbered((first+i*104_729)%files), <-tick
			_ = os.WriteFile(w.path+name, []byte(now.String()), 0o644)
			if pending.Store(name, now); i%7 == 0 {
				_, size := usage("self")
				memory.Store(max(memory.Load(), size))
			}
		}
	}()
	var lags []time.Duration
	for len(lags) < writes {
		round()
		for name, written := range pending.Range {
			if text, _ := os.ReadFile(w.copy + name.(string)); string(text) == written.(time.Time).String() {
				lags = append(lags, time.Since(written.(time.Time)))
				pending.Delete(name)
			}
		}
	}
	after, _ := usage("self")
	slices.Sort(lags)
	b.ReportMetric(lags[writes*99/100].Seconds(), "p99-s")
	b.ReportMetric(float64(after-before)/100, "cpu-s")
	b.ReportMetric(float64(memory.Load()*int64(os.Getpagesize()))/(1<<20), "MiB")
}

// usage returns the CPU ticks and resident pages of a process and its descendants; see proc_pid_stat(5).
func usage(pid string) (ticks, pages int64) {
	stat, _ := os.ReadFile("/proc/" + pid + "/stat")
	for i, field := range strings.Fields(string(stat)) {
		switch n, _ := strconv.ParseInt(field, 10, 64); i + 1 {
		case 14, 15, 16, 17:
			ticks += n
		case 24:
			pages = n
		}
	}
	lists, _ := filepath.Glob("/proc/" + pid + "/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			t, p := usage(child)
			ticks, pages = ticks+t, pages+p
		}
	}
	return ticks, pages
}
