package pagecache

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"iwx/lib/site"
	"iwx/lib/site/sandbox"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

//go:embed cache.vcl
var vclText string

// config has the values of cache.vcl. A change of one needs the compiler, which takes seconds with a thousand slots.
type config struct {
	SlotDir string
	Slots   []string // names of the links to the sites' sockets in SlotDir, sorted
	Rules   []rules
	Trusted []netip.Prefix // addresses that pass the shield and the limit on logins
}

// fields names the words of a site's variable, see Cache.publish.
func fields() []string { return strings.Fields("key slot fresh rules generation logins shield probes") }

// writeVCL writes the configuration of Varnish.
func writeVCL(w io.Writer, c config) error {
	t, err := template.New("cache.vcl").Funcs(template.FuncMap{
		"half": func(list []string) int { return len(list) / 2 },
		"field": func(request, name string) string {
			return fmt.Sprintf(`regsub(%s.http.X-Iwx-Site, "^(?:\S+ ){%d}(\S+).*", "\1")`, request, slices.Index(fields(), name))
		},
	}).Parse(vclText)
	if err != nil {
		return err
	}
	return t.Execute(w, struct {
		config
		Stranger, Probe, ShieldCookie                string
		Largest, LoginPeriod, LoginBlock, ProbeEvery int
	}{c, sandbox.Stranger, sandbox.Probe, "iwx_shield", sandbox.LargestPage, 120, 300, 10})
}

// parameters returns the arguments of varnishd(1) that do not depend on the server.
func parameters() (args []string) {
	for _, p := range []string{
		// Optimizing 1,000 backends would take half a minute. On Debian 13, the compiler only has its long name.
		"cc_command=exec $(command -v gcc || echo $(uname -m)-linux-gnu-gcc) -O0 -w -pthread -fpic -shared -o %o %s",
		"cli_limit=1m", "default_ttl=3600", "shortlived=0", "nuke_limit=2000", "gzip_level=4", "max_restarts=10",
		"first_byte_timeout=10", "between_bytes_timeout=10",

		// The shared web server and the site set the limits of requests, so Varnish must not refuse any sooner.
		"pipe_timeout=3600", "send_timeout=3600", "listen_depth=4096", "thread_pool_min=20", "thread_queue_limit=5000",
		"http_max_hdr=256", "http_req_hdr_len=32k", "http_req_size=64k", "http_resp_hdr_len=32k", "http_resp_size=64k",
		"workspace_client=384k", "workspace_backend=128k",

		// The log only serves to count requests, and must not hold anyone's cookies.
		"vsl_space=4m", "vsl_mask=-ReqHeader,-ReqUnset,-ReqURL,-RespHeader,-RespUnset,-BereqHeader,-BereqUnset,-BereqURL," +
			"-BerespHeader,-BerespUnset,-Timestamp,-VCL_call,-VCL_return",
	} {
		args = append(args, "-p", p)
	}
	return args
}

// storages returns the options for the storages that the configuration names, given the cache's memory. The rest of that
// is for what Varnish does not count: its threads, fragmentation, and managing each page and marker.
func storages(memory int64) []string {
	return []string{"-s", fmt.Sprint("pages=malloc,", memory/3), "-s", fmt.Sprint("Transient=malloc,", memory/64)}
}

// Check fails unless the installed Varnish can compile the cache's configuration.
func Check(ctx context.Context) error {
	dir, err := os.MkdirTemp("/var/tmp", "iwx-cache-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var vcl strings.Builder
	file := filepath.Join(dir, "check.vcl")
	if err := errors.Join(writeVCL(&vcl, config{Rules: []rules{rulesOf("0", site.CacheRules{})}}), os.WriteFile(file, []byte(vcl.String()), 0o600)); err != nil {
		return err
	}
	args := append(parameters(), storages(128<<20)...)
	out, err := command.Messages(command.Clean(ctx, "varnishd", append(args, "-j", "none", "-C", "-n", dir, "-f", file)...))
	if err != nil {
		lines := strings.Split(strings.TrimSpace(out), "\n") // The reason follows the generated code.
		return fmt.Errorf("varnishd: %w: %s", err, strings.Join(lines[max(0, len(lines)-6):], "\n"))
	}
	return nil
}

// varnish is a running varnishd. It takes commands on its standard input, see varnish-cli(7), and exits when that is
// closed. So it needs no management port, which every site could connect to.
type varnish struct {
	cmd     *exec.Cmd
	input   io.WriteCloser
	answers *bufio.Reader
	loads   int // number of configurations so far
}

// startVarnish runs varnishd as a user. It serves nothing before the first load.
func startVarnish(ctx context.Context, user *syscall.Credential, output io.Writer, args ...string) (v *varnish, err error) {
	v = &varnish{cmd: command.Clean(context.WithoutCancel(ctx), "varnishd", append(parameters(), args...)...)}
	v.cmd.Args = append(v.cmd.Args, "-d", "-f", "", "-j", "none", "-T", "none",
		"-h", "classic") // The default hash keeps a trace of every dropped page for three minutes.
	// With an arena for each processor, the allocator would keep the memory of dropped pages beyond the limit.
	v.cmd.Env = append(v.cmd.Env, "MALLOC_CONF=narenas:1,thp:never,dirty_decay_ms:1000", "MALLOC_ARENA_MAX=1")
	v.cmd.Dir, v.cmd.Stderr, v.cmd.SysProcAttr = "/", output, &syscall.SysProcAttr{Credential: user, Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if v.input, err = v.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	answers, err := v.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	v.answers = bufio.NewReader(answers)
	return v, v.cmd.Start()
}

// load replaces the configuration with that in a file. The stored pages stay, and no request fails.
func (v *varnish) load(file string) error {
	defer time.AfterFunc(2*time.Minute, v.kill).Stop()
	v.loads++
	commands := []string{fmt.Sprintf("vcl.load iwx%d %q", v.loads, file), fmt.Sprint("vcl.use iwx", v.loads)}
	if v.loads > 1 {
		commands = append(commands, fmt.Sprint("vcl.discard iwx", v.loads-1))
	} else if err := v.answer(); err != nil { // the greeting
		return fmt.Errorf("starting varnishd: %w", err)
	} else {
		commands = append(commands, "start")
	}
	for _, c := range commands {
		_, err := fmt.Fprintln(v.input, c)
		if err == nil {
			err = v.answer()
		}
		if err != nil {
			return fmt.Errorf("varnishd: %s: %w", c, err)
		}
	}
	return nil
}

// answer reads the answer to a command: a line with the status and the length of the text, and the text.
func (v *varnish) answer() error {
	const ok, truncated = 200, 201
	var status, length int
	if _, err := fmt.Fscanln(v.answers, &status, &length); err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(v.answers, int64(length)+1))
	if err == nil && status != ok && status != truncated {
		const warning = "(That was just a warning)" // There is one for each spare slot.
		parts := strings.Split(string(text), warning)
		err = errors.New(fault.Shorten(strings.TrimSpace(parts[len(parts)-1]), 1000))
	}
	return err
}

func (v *varnish) kill() { _ = syscall.Kill(-v.cmd.Process.Pid, syscall.SIGKILL) } // It may have exited.
