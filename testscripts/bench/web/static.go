package main

import (
	"context"
	"fmt"
	"io"

	"iwx/testscripts/fixtures/load"
)

// bareProxy is a virtual host that only forwards. It takes the domain, the target's address, and the value of disablereuse.
const bareProxy = `<VirtualHost *:80>
	ServerName %s
	ProxyPass / http://%s/ disablereuse=%s
</VirtualHost>
`

// static prints the CPU time of a static file. Two bare Apaches in a row show the least that a site's own Apache can cost.
func (f *field) static(ctx context.Context, readme io.Writer, debian *side) error {
	c, err := f.newSites()
	if err != nil {
		return err
	}
	defer c.stop()
	proxy := &server{host: webs()[1], c: c, other: debian.web}
	hosts := fmt.Sprintf(bareProxy+bareProxy, "kept.example", debian.addr, "off", "new.example", debian.addr, "on")
	if proxy.web, err = c.startApache(ctx, proxy.host, hosts); err != nil {
		return err
	}
	limited, own, err := c.wordpressSites(ctx, 1)
	if err != nil {
		return err
	}
	names := []string{"Debian", "iwx", "iwx, `--htaccess own`", "two bare Apaches, kept connection", "two bare Apaches, new connections"}
	sides := []*side{debian, limited, own, {server: proxy, domains: []string{"kept.example"}}, {server: proxy, domains: []string{"new.example"}}}
	_, cpu, err := alternate(ctx, sides, stylesheet(), load.Count(filesPerTurn), 1)
	if err != nil {
		return err
	}
	fmt.Fprint(readme, "| static file | CPU time | ratio |\n|---|---|---|\n")
	for i, name := range names {
		fmt.Fprintf(readme, "| %s | %s | %.2f |\n", name, milliseconds(cpu[i]), float64(cpu[i])/float64(cpu[0]))
	}
	fmt.Fprintln(readme)
	return nil
}
