package accounttool

import (
	"fmt"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/local"
	"iwx/lib/ops/sites/disk"
	"iwx/lib/ops/sites/lifecycle"
	"iwx/lib/site"
	"iwx/lib/site/crontab"
	"iwx/lib/tool/view"
)

type showVerb struct {
	cli.Output
	Name string `arg:"" name:"user" complete:"account" help:"The account's user name, or one of its domains."`
}

// Run shows one account.
func (v *showVerb) Run(c *cli.Context, server *local.Server) error {
	user, err := userOf(c, server, v.Name)
	if err != nil {
		return err
	}
	a, err := lifecycle.FindAccount(c, server, user)
	if err != nil {
		return err
	}
	directory, err := server.Store.MailAsEntered(c)
	if err != nil {
		return err
	}
	var usage disk.Usage
	if len(a.Sites) > 0 {
		usage = disk.Read(server).Of(a.Sites[0])
	}
	record := table(directory)
	record.Columns = append(record.Columns, showColumns(usage)...)
	return record.Show(c, v.Output, a)
}

// userOf returns the user whose account has a domain. It returns any other name unchanged.
func userOf(c *cli.Context, server *local.Server, name string) (string, error) {
	domain, err := site.ParseDomain(name)
	if err != nil || !strings.Contains(name, ".") {
		return name, nil
	}
	owners, err := server.Store.Owners(c)
	if err != nil {
		return "", err
	}
	if user := owners.Of(domain).User; user != "" {
		return user, nil
	}
	return name, nil
}

// showColumns returns the columns that show has after those of list.
func showColumns(usage disk.Usage) []cli.Column[account] {
	size := func(bytes *int64) func(account) any {
		return func(account) any { return view.UnlessNil(bytes, func(n *int64) any { return cli.Bytes(*n) }) }
	}
	return []cli.Column[account]{
		{Name: "aliases", Value: fromSites(func(s *site.Site) []string { return s.Aliases })},
		{Name: "certificates", Value: fromSites(certificateOf)},
		{Name: "programs", Value: fromSites(programsOf)},
		{Name: "cron_jobs", Value: func(a account) any { return countJobs(a.Sites) }},
		{Name: "shell", Value: func(a account) any { return a.Shell }},
		{Name: "ssh_keys", Head: "SSH keys", Value: func(a account) any { return fingerprints(a.Keys) }},
		{Name: "sftp_password", Head: "SFTP password", Value: func(a account) any { return a.Password != "" }},
		{Name: "quota", Value: func(a account) any { return view.UnlessZero(cli.Bytes(a.Quota)) }},
		{Name: "memory", Value: func(a account) any { return view.UnlessZero(cli.Bytes(a.InForce.Memory)) }},
		{Name: "cpu", Head: "CPU%", Value: func(a account) any { return view.UnlessZero(a.InForce.CPU) }},
		{Name: "tasks", Value: func(a account) any { return view.UnlessZero(a.InForce.Tasks) }},
		{Name: "database_connections", Value: func(a account) any { return view.UnlessZero(a.InForce.Connections) }},
		{Name: "disk_files", Value: size(usage.Files)},
		{Name: "disk_databases", Value: size(usage.Databases)},
		{Name: "disk_mail", Value: size(usage.Mail)},
		{Name: "measured", Value: func(account) any { return usage.At }},
	}
}

// fromSites returns the value of a column that lists something of each of the account's sites.
func fromSites(of func(*site.Site) []string) func(account) any {
	return func(a account) any {
		list := []string{}
		for _, s := range a.Sites {
			list = append(list, of(s)...)
		}
		return list
	}
}

func certificateOf(s *site.Site) []string {
	if s.Certificate == "" {
		return nil
	}
	return []string{s.Domain}
}

func programsOf(s *site.Site) (names []string) {
	for _, p := range s.Programs {
		names = append(names, fmt.Sprintf("%s of %s", p.Name, s.Domain))
	}
	return names
}

// countJobs returns the number of jobs in the shared crontab and in those of the sites.
func countJobs(sites []*site.Site) (count int) {
	for i, s := range sites {
		for _, source := range crontab.Of(s) {
			if !source.Own && i > 0 {
				continue
			}
			if table, err := source.Parse(); err == nil { // An invalid crontab runs no jobs.
				count += len(table.Jobs())
			}
		}
	}
	return count
}

func fingerprints(keys []string) []string {
	list := []string{}
	for _, line := range keys {
		if key, err := site.ParseKey(line); err == nil { // Keys were checked when they were added.
			list = append(list, key.Fingerprint)
		}
	}
	return list
}
