package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// The sizes of a usual page and of a download, in bytes.
const (
	usualPage = 12_000
	largePage = 1_000_000
)

// streamProxy is the configuration of nginx that passes connections on with the least work.
const streamProxy = `load_module /usr/lib/nginx/modules/ngx_stream_module.so;
daemon off;
master_process off;
pid %s/stream.pid;
error_log /dev/null;
events { worker_connections 8192; }
stream { server { listen %s:444; proxy_pass %s:443; proxy_buffer_size 256k; } }
`

// sizes prints the CPU time that each hop takes to pass a response on unread, as for HTTPS. No hop decrypts, so the
// benchmark does without TLS.
func (f *field) sizes(ctx context.Context, readme io.Writer) error {
	fmt.Fprintln(readme, "| | 12 kB | 1 MB |\n|---|---|---|")
	return f.withCluster(ctx, func(c *cluster, _ []*web) error {
		server := &web{host: webs()[0], port: 443}
		if err := server.begin(ctx, f); err != nil {
			return err
		}
		defer server.stop()
		if _, err := c.tool(ctx, "manager", nil, "iwx-lb", "add", "https", "--only", server.name, "--check-level", "connect"); err != nil {
			return err
		}
		if err := f.answers(ctx, virtual+":443", 1); err != nil {
			return err
		}
		config := filepath.Join(f.dir, "stream.conf")
		if err := os.WriteFile(config, fmt.Appendf(nil, streamProxy, f.dir, virtual, server.addr), 0o644); err != nil {
			return err
		}
		nginx, err := f.start(ctx, "manager", nil, "nginx", "-c", config)
		if err != nil {
			return err
		}
		defer nginx.stop()
		pause(ctx, time.Second)

		relay := c.relay(server.host)
		if err := slackenTimers(relay); err != nil {
			return err
		}
		pages := []way{{path: fmt.Sprint("bytes/", usualPage)}, {path: fmt.Sprint("bytes/", largePage)}}
		return f.compareCosts(ctx, readme, pages, []string{"HAProxy", "the relay", "nginx stream"},
			route{virtual + ":443", pidsIn(c.run("pid"))}, route{virtual + ":443", relay}, route{virtual + ":444", []int{nginx.cmd.Process.Pid}})
	})
}
