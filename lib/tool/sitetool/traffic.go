package sitetool

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/weblog"
	"iwx/lib/state"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/lists"
	"iwx/lib/sys/wait"
)

type trafficVerb struct {
	cli.Output
	Month  string `placeholder:"MONTH" help:"Show only this month, such as 2026-12 (default: the current month, unless a site is given)."`
	Day    bool   `help:"Show days instead of months."`
	Domain string `arg:"" optional:"" complete:"site" help:"Show only this site."`
}

// monthLayout is the layout of a month, for package time.
const monthLayout = "2006-01"

// lateAfter is the age at which the counts of a server are reported as old: servers send them every five
// minutes.
const lateAfter = 15 * time.Minute

// Run prints the number of requests and bytes of each site, by month or by day. If a server has not sent its
// counts, it is named, and the exit code is 3.
func (v *trafficVerb) Run(c *cli.Context, server *local.Server) error {
	now := c.Now().Local()
	if v.Month == "" && (v.Domain == "" || v.Day) {
		v.Month = now.Format(monthLayout)
	}
	// The counts must be complete up to end, apart from a tolerated delay.
	end, tolerated := now, lateAfter
	if v.Month != "" {
		first, err := time.ParseInLocation(monthLayout, v.Month, time.Local)
		if err != nil {
			return fault.Hint(fault.New(fault.Usage, "--month %q is not a valid month", v.Month), "iwx-site traffic --month %s", now.Format(monthLayout))
		}
		if next := first.AddDate(0, 1, 0); next.Before(end) {
			end, tolerated = next, 0 // for an invoice, nothing may be missing
		}
	}
	began, err := server.Store.TrafficBegan(c)
	if err != nil {
		return err
	}
	list, err := v.read(c, server, cmp.Or(began, now.Format(time.DateOnly))[:len(monthLayout)])
	if err != nil {
		return err
	}
	early := v.Month != "" && v.Month+"-01" < began // the month starts before counting began
	table := cli.Table[weblog.Traffic]{Singular: "traffic", Plural: "traffic", Empty: "no requests", Columns: []cli.Column[weblog.Traffic]{
		{Name: "domain", Value: func(t weblog.Traffic) any { return t.Domain }},
		{Name: "month", Value: func(t weblog.Traffic) any { return t.Day[:len(monthLayout)] }, Detail: v.Day},
		{Name: "day", Value: func(t weblog.Traffic) any { return map[bool]string{true: t.Day}[v.Day] }, Detail: !v.Day},
		{Name: "requests", Value: func(t weblog.Traffic) any { return t.Requests }},
		{Name: "bytes", Value: func(t weblog.Traffic) any { return cli.Bytes(t.Bytes) }},
	}}
	if v.Day && !early && v.Month < now.AddDate(0, 0, 1-now.Day()).AddDate(0, 1-state.TrafficMonths, 0).Format(monthLayout) {
		table.Empty = fmt.Sprintf("daily figures for %s are no longer stored, only the monthly total", v.Month)
	}
	if err := table.Write(c, v.Output, list); err != nil {
		return err
	}
	if early {
		c.Notef("requests have only been counted since %s", began)
	}
	if err := v.noteLostManager(c, server); err != nil {
		return err
	}
	late, err := lateServers(c, server, end, tolerated)
	if err != nil || late == nil {
		return err
	}
	return fault.Hint(fault.New(fault.Unhealthy, "request counts are missing: %s", strings.Join(late, ", ")), "iwx-node status")
}

// shortestGap is longer than a switchover takes. That loses no counts, because it begins with a backup.
const shortestGap = 5 * time.Minute

// noteLostManager says if the figures lack what the previous manager served after the backup from which this one has
// taken over. Unlike late counts, those never arrive, so the exit code stays 0.
func (v *trafficVerb) noteLostManager(c *cli.Context, server *local.Server) error {
	takeover, err := server.Store.Takeover(c)
	if err != nil || takeover == nil || takeover.Backup.IsZero() {
		return err
	}
	replaced, err := server.Store.ReplacedAt(c, takeover.Backup)
	if err != nil {
		return err
	}
	if note := lostManagerNote(takeover.Backup.Local(), replaced.Local(), v.Month); note != "" {
		c.Notef("%s", note)
	}
	return nil
}

// lostManagerNote returns "" if the time between a backup and the takeover does not matter for a month, or with "" for any.
func lostManagerNote(backup, replaced time.Time, month string) string {
	if replaced.Sub(backup) < shortestGap {
		return ""
	}
	if month != "" && (month < backup.Format(monthLayout) || month > replaced.Format(monthLayout)) {
		return ""
	}
	const layout = "2006-01-02 15:04"
	return fmt.Sprintf("the requests that the lost manager served between %s and %s are missing", backup.Format(layout), replaced.Format(layout))
}

// read returns the counts that the arguments ask for. In the monthly list of all sites, a site without
// requests gets a row too, unless the month is before began, the month in which counting began: "2026-12".
func (v *trafficVerb) read(c *cli.Context, server *local.Server, began string) ([]weblog.Traffic, error) {
	domain := ""
	if v.Domain != "" {
		name, err := site.ParseDomain(v.Domain)
		if err != nil {
			return nil, err
		}
		row, err := server.Store.SiteNamed(c, name)
		if err != nil {
			return nil, err
		}
		if domain = name; row != nil {
			domain = row.Domain
		}
		ever, err := server.Store.Traffic(c, domain, "", false)
		if err != nil {
			return nil, err
		}
		if row == nil && len(ever) == 0 { // neither a site nor a deleted one
			return nil, fault.Hint(fault.New(fault.Failed, "no such site: %s", name), "iwx-site list")
		}
	}
	list, err := server.Store.Traffic(c, domain, v.Month, v.Day)
	if err != nil || v.Day || domain != "" || v.Month < began {
		return list, err
	}
	sites, err := server.Store.Sites(c)
	has := lists.Set(lists.Map(list, func(t weblog.Traffic) string { return t.Domain }))
	for i := range sites {
		if s := &sites[i]; !has[s.Domain] && s.CreatedAt.Local().Format(monthLayout) <= v.Month {
			list = append(list, weblog.Traffic{Domain: s.Domain, Day: v.Month})
		}
	}
	slices.SortFunc(list, func(a, b weblog.Traffic) int { return cmp.Compare(a.Domain, b.Domain) })
	return list, err
}

// lateServers returns a phrase, "of web1 since TIME", for each server whose counts of requests end before
// end and are older than tolerated. For a server that has sent none, they end when it joined.
func lateServers(c *cli.Context, server *local.Server, end time.Time, tolerated time.Duration) (late []string, err error) {
	sent, err := server.Store.TrafficServers(c)
	if err != nil {
		return nil, err
	}
	nodes, err := server.Store.Statuses(c)
	if err != nil {
		return nil, err
	}
	check := func(name, id string, joined time.Time) {
		since := time.UnixMilli(max(sent[id], joined.UnixMilli()))
		if since.Before(end) && wait.Since(since, c.Now()) > tolerated {
			late = append(late, fmt.Sprintf("from %s since %s", name, since.Local().Format("2006-01-02 15:04")))
		}
	}
	check(server.Identity.Name, "", server.Identity.SetupAt)
	for i := range nodes {
		check(nodes[i].Name, nodes[i].ID, nodes[i].JoinedAt)
	}
	return late, nil
}
