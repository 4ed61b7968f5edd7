package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"iwx/lib/sys/testenv"
	"iwx/testscripts/load"
)

// The parameters of the measurement of pages.
const (
	pageRounds   = 9
	pageFor      = 2 * time.Second
	pageVisitors = 6 // at a time; requests that are in flight at the end of a round slow the next one down
	pageSite     = "blog.example"
)

const pageLegend = `
Requests per second with %d concurrent visitors: the median of %d rounds of %v, in which the web servers take turns.
The page is the first post of a new WordPress, without a page cache. Each web server runs once as Debian configures it,
with ten static PHP processes, and once as iwx does; the percentage is the median of the ratios in each round.
Visitors, balancer, database and servers share the processors.
`

// onlyPages measures nothing but pages.
func (f *field) onlyPages(ctx context.Context, readme io.Writer) error {
	return f.withSites(ctx, func(c *cluster) error { return c.pages(ctx, readme) })
}

// pages prints the number of pages and files served in a second, and writes the README's table.
func (c *cluster) pages(ctx context.Context, readme io.Writer) error {
	if err := c.makePages(ctx); err != nil {
		return err
	}
	fmt.Printf(pageLegend, pageVisitors, pageRounds, pageFor)
	fmt.Fprint(readme, "| requests per second | Apache | Apache with iwx | nginx | nginx with iwx |\n|---|---|---|---|---|\n")
	ports := []int{8080, 80, 8081, 8082} // in the order of the columns
	for _, row := range []struct{ name, address, path string }{
		{"page, one server", webs()[0].addr, pagePath},
		{"page, three servers behind the balancer", virtual, pagePath},
		{"file, one server", webs()[0].addr, filePath},
	} {
		got, quotients := make([][]float64, len(ports)), make([][]float64, len(ports))
		for range load.Count(pageRounds) {
			for i, port := range ports {
				n, err := c.f.hurryOnce(ctx, fmt.Sprintf("%s:%d%s", row.address, port, row.path), pageFor, way{args: []string{"-H", "Host: " + pageSite, fmt.Sprint("-c", pageVisitors)}})
				if err != nil {
					return err
				}
				got[i] = append(got[i], n)
				quotients[i] = append(quotients[i], n/got[i&^1][len(got[i])-1])
			}
		}
		line := "| " + row.name + " |"
		for i := range ports {
			slices.Sort(got[i])
			slices.Sort(quotients[i])
			if n := got[i][len(got[i])/2]; n < 1000 {
				line += fmt.Sprintf(" %.0f", n)
			} else {
				line += " " + hundreds(n)
			}
			if i%2 == 1 {
				line += fmt.Sprintf(" (%.0f %%)", 100*quotients[i][len(quotients[i])/2])
			}
			line += " |"
		}
		fmt.Println(line)
		fmt.Fprintln(readme, line)
	}
	return nil
}

// makePages makes the site, has nginx serve it too, and balances all ports.
func (c *cluster) makePages(ctx context.Context) error {
	if _, err := c.tool(ctx, "manager", nil, "iwx-site", "add", pageSite, "--php", testenv.PHP(), "--wait"); err != nil {
		return err
	}
	if err := c.installWordPress(ctx, filepath.Join(c.dir, "share/home/blog/public_html"), c.stockRoot()); err != nil {
		return err
	}
	text, err := c.tool(ctx, "manager", nil, "iwx-site", "template", "show", "default", "--syntax", "nginx", "--site", pageSite)
	if err != nil {
		return err
	}
	for _, h := range webs() {
		root := filepath.Join(c.dir, h.name)
		own := bytes.ReplaceAll(text, []byte(filepath.Join(c.dir, "manager")), []byte(root))
		own = bytes.ReplaceAll(bytes.ReplaceAll(own, []byte("listen [::]:80;"), nil), []byte("listen 80;"), []byte("listen 8082;"))
		if err := os.WriteFile(filepath.Join(root, "etc/site.conf"), own, 0o644); err != nil {
			return err
		}
		p, err := c.f.start(ctx, h.name, nil, "nginx", "-c", filepath.Join(root, "etc/nginx.conf"))
		if err != nil {
			return err
		}
		c.procs = append(c.procs, p)
	}
	if _, err := c.tool(ctx, "manager", nil, "iwx-lb", "add", "8080", "8081", "8082", "--only", "web1,web2,web3", "--scheduler", "rr", "--persistence", "0"); err != nil {
		return err
	}
	for _, address := range []string{webs()[0].addr, webs()[1].addr, webs()[2].addr, virtual} {
		for _, port := range []int{80, 8080, 8081, 8082} {
			url := fmt.Sprintf("http://%s:%d%s", address, port, pagePath)
			err := await(ctx, url, time.Minute, func() error {
				out, err := c.f.command(ctx, "visitor", "curl", "-sS", "-H", "Host: "+pageSite, url).CombinedOutput()
				if err == nil && !bytes.Contains(out, []byte(pageText)) {
					err = fmt.Errorf("%.2000s", out)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
