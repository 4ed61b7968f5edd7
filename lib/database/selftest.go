package database

import (
	"context"
	"slices"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/site/selftest"
	"iwx/lib/sys/fault"
)

// selfTestUser has no privileges. No site can have its name.
const selfTestUser = "iwx.self-test"

// SelfTestLogin returns the login with which the servers test the database server, and creates its accounts where they
// are missing. It writes nothing to a read-only server, which a switchover may be about to replace.
func SelfTestLogin(ctx context.Context, here *local.Server) (*selftest.Login, error) {
	s, err := Open(ctx, here)
	if err != nil {
		return nil, err
	}
	password := s.Password(&site.Database{Site: &site.Site{Account: site.Account{User: selfTestUser}}})
	login := &selftest.Login{Host: s.Name, Port: s.Port, User: selfTestUser, Password: password, TLS: s.TLS != nil}
	rows, err := s.Poll(ctx, "SELECT @@read_only", "SELECT Host FROM mysql.user WHERE User = "+QuoteText(selfTestUser))
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	var statements []string
	for _, from := range s.From {
		if !slices.Contains(rows[1:], from) {
			statements = append(statements, "CREATE USER IF NOT EXISTS "+AccountName(selfTestUser, from)+" IDENTIFIED BY '"+login.Password+"'")
		}
	}
	switch {
	case statements == nil:
	case rows[0] != "0" && rows[0] != "OFF":
		err = fault.New(fault.Busy, "%s is read-only", s)
	default:
		_, err = s.Query(ctx, statements...)
	}
	return login, err
}

// DropSelfTestLogin deletes the accounts of SelfTestLogin, if the cluster has a database server.
func DropSelfTestLogin(ctx context.Context, here *local.Server) error {
	if here.Config.Database.Server == "" {
		return nil
	}
	s, err := Open(ctx, here)
	if err != nil {
		return err
	}
	hosts, err := s.Query(ctx, "SELECT Host FROM mysql.user WHERE User = "+QuoteText(selfTestUser))
	for _, from := range hosts {
		if err == nil {
			_, err = s.Query(ctx, "DROP USER IF EXISTS "+AccountName(selfTestUser, from))
		}
	}
	return err
}
