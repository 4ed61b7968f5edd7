package sitetool

import (
	"strings"
	"sync"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/disk"
	"iwx/lib/site"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/tool/view"
)

// diskFlag is the flag of list and show for fresh figures.
type diskFlag struct {
	Measure bool `help:"Measure the disk usage now, instead of showing the last figures."`
}

// measure measures the wanted sites if the flag is set. A part that fails is only a warning.
func (f diskFlag) measure(c *cli.Context, server *local.Server, wanted func(*site.Site) bool) error {
	if !f.Measure {
		return nil
	}
	done := c.AnnounceIfSlow("measure the disk usage")
	err := disk.Measure(c, server, c.Now, wanted)
	if done(); err != nil && c.Err() == nil {
		c.Warnf("the disk usage is incomplete: %s", fault.Message(err))
	}
	return c.Err()
}

// diskColumns returns the columns with the disk usage of a site's user. With -H, they appear only if -o asks: a
// script that reads the released columns would get them in its last variable.
func diskColumns(server *local.Server, o cli.Output) []cli.Column[state.SiteRow] {
	figures := sync.OnceValue(func() disk.Figures { return disk.Read(server) })
	column := func(name string, value func(disk.Usage) any) cli.Column[state.SiteRow] {
		return cli.Column[state.SiteRow]{Name: name, Head: strings.ToUpper(strings.TrimPrefix(name, "disk_")), Value: func(s state.SiteRow) any { return value(figures().Of(&s.Site)) }, OmitIfEmpty: true, Detail: o.NoHeader}
	}
	size := func(bytes *int64) any { return view.UnlessNil(bytes, func(n *int64) any { return cli.Bytes(*n) }) }
	return []cli.Column[state.SiteRow]{
		column("disk_files", func(u disk.Usage) any { return size(u.Files) }),
		column("disk_databases", func(u disk.Usage) any { return size(u.Databases) }),
		column("disk_mail", func(u disk.Usage) any { return size(u.Mail) }),
		column("measured", func(u disk.Usage) any { return u.At }),
	}
}
