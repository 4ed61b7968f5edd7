package database

import (
	"context"
	"fmt"
	"net"
	"path"
	"path/filepath"
	"strings"

	"iwx/lib/site"
)

// The files with the login, in the home of the site's user. Each contains LoginMark.
const (
	loginPHP  = "database.php"
	loginCnf  = ".my.cnf"
	LoginMark = "made by iwx-site(8)"
)

// LoginFile returns the path of the PHP file with the login to a site's database.
func LoginFile(of *site.Database) string { return path.Join(of.Site.Home, FileName(of, loginPHP)) }

// LoginFiles returns LoginFile and the other files with that login, relative to the site's directory.
func LoginFiles(of *site.Database) []string {
	php := strings.TrimPrefix(LoginFile(of), of.Site.Dir+"/")
	if !of.IsMain() {
		return []string{php}
	}
	return []string{php, path.Join(path.Dir(php), loginCnf)}
}

// PutLogin writes database.php and .my.cnf, with the login to the site's database, into the home of its user.
// It does not replace files that the user has made, and returns their paths in stay.
func (s *Server) PutLogin(of *site.Database) (stay []string, err error) {
	if of.Site.DatabaseUser(of.Name) != nil { // only the customer knows the password
		return nil, nil
	}
	address := s.Name
	if s.alone && of.Site.Localhost { // customers copy this into their applications
		address = "localhost"
	} else if s.Port != "3306" {
		address = net.JoinHostPort(s.Name, s.Port)
	}
	password, tls := s.Password(of), ""
	if s.TLS == nil {
		tls = "\n[client-mariadb]\n" + optionalTLS + "\n"
	}
	return s.putFiles(of, map[string]string{
		loginPHP: fmt.Sprintf(`<?php
// The database of %s, %s.
// In wp-config.php, this line replaces the four definitions:
// require __DIR__ . '%s';
define('DB_NAME', '%s');
define('DB_USER', '%[4]s');
define('DB_PASSWORD', '%s');
define('DB_HOST', '%s');
`, of.Site.Domain, LoginMark, strings.Repeat("/..", strings.Count(of.Site.RelativeRoot(), "/")+1)+"/home/"+FileName(of, loginPHP), of.Name, password, address),
		loginCnf: fmt.Sprintf(`# The database of %s, %s.
[client]
host = %s
port = %s
user = %s
password = %s
%s
[mysql]
database = %[5]s
`, of.Site.Domain, LoginMark, s.Name, s.Port, of.Name, password, tls),
	})
}

// RemoveLogin removes the files with the login.
func (s *Server) RemoveLogin(of *site.Database) error {
	_, err := s.putFiles(of, map[string]string{loginPHP: "", loginCnf: ""})
	return err
}

// putFiles writes the login files, by name in texts, into the home of the site's user; "" removes a file. It
// returns the paths of the files that it leaves alone because the user has made them.
func (s *Server) putFiles(of *site.Database, texts map[string]string) (stay []string, err error) {
	for _, kind := range []string{loginPHP, loginCnf} {
		if !of.IsMain() && kind == loginCnf { // the client reads only one
			continue
		}
		name := FileName(of, kind)
		stays, err := s.Homes.PutFile(of.Site, name, texts[kind], LoginMark)
		if err != nil {
			return nil, err
		}
		if stays {
			stay = append(stay, filepath.Join("/", s.Homes.Root, of.Site.Home, name))
		}
	}
	return stay, nil
}

// RefreshLogin is PutLogin, unless the customer has changed the password: then the files may have the new one.
func (s *Server) RefreshLogin(ctx context.Context, of *site.Database) (stay []string, err error) {
	if known, err := s.KnowsPassword(ctx, of); !known {
		return nil, err
	}
	return s.PutLogin(of)
}

// KnowsPassword reports whether Password is that of a site's account, even if the account is locked.
func (s *Server) KnowsPassword(ctx context.Context, of *site.Database) (bool, error) {
	if own, err := s.Customer(ctx, of); own != nil || err != nil {
		return own != nil, err
	}
	hashes, err := s.Hashes(ctx, []string{of.Name})
	return site.MatchesDatabaseHash(hashes[of.Name], s.Password(of)), err
}

// FileName returns the name of a file that belongs to a database: database.sql for that of a user's first site,
// and database-NAME.sql for the others.
func FileName(of *site.Database, name string) string {
	if !of.IsMain() {
		return strings.Replace(name, ".", "-"+of.Name+".", 1)
	}
	return name
}
