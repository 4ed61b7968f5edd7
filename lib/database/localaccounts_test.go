package database_test

import (
	"os/exec"
	"slices"
	"testing"

	"iwx/lib/database"
	"iwx/lib/database/databasetest"
)

// TestAccountCopies checks which local accounts get a copy, and that a copy follows its original.
func TestAccountCopies(t *testing.T) {
	f := databasetest.Start(t)
	f.From = []string{"192.0.2.0/255.255.255.0"}
	const listCopies = "SELECT user, authentication_string = PASSWORD('secret') FROM mysql.user WHERE host LIKE '192.%' ORDER BY 1"
	update := func() (skipped []string) {
		t.Helper()
		plan, err := f.PlanCopies(t.Context())
		f.Check(err)
		f.Check(f.UpdateCopies(t.Context(), plan))
		again, err := f.PlanCopies(t.Context())
		if err != nil || again.Create != nil || again.Drop != nil {
			t.Fatalf("the second plan is %+v, %v", again, err)
		}
		return plan.Skipped
	}
	f.Admin(`CREATE DATABASE my_shop; CREATE TABLE my_shop.orders (id INT, total INT); CREATE ROLE reader;
		GRANT ALL ON ´my\_shop´.* TO ´o'shop´@localhost IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS 7;
		GRANT SELECT (id, total) ON my_shop.orders TO report@'127.0.0.1' IDENTIFIED BY 'secret';
		GRANT reader TO report@'127.0.0.1'; SET DEFAULT ROLE reader FOR report@'127.0.0.1';
		CREATE USER own@localhost IDENTIFIED BY 'secret', own@'192.0.2.0/255.255.255.0' IDENTIFIED BY 'other';
		GRANT ALL ON *.* TO admin@localhost IDENTIFIED BY 'secret';
		CREATE USER open@localhost; CREATE USER peer@localhost IDENTIFIED VIA unix_socket`)

	if skipped := update(); !slices.Equal(skipped, []string{"'open'@'localhost'", "'peer'@'localhost'"}) {
		t.Errorf("skipped %q", skipped)
	}
	f.Expect(listCopies, "admin 1|o'shop 1|own 0|report 1")
	f.Expect("SELECT max_user_connections FROM mysql.user WHERE user LIKE '%shop'", "7|7")
	f.Expect("SELECT count(*) FROM mysql.db WHERE user LIKE '%shop' AND db = CONCAT('my', CHAR(92), '_shop')", "2")
	f.Expect("SELECT count(*) FROM mysql.columns_priv WHERE user = 'report'", "4")

	f.Admin("SET GLOBAL sql_mode = 'ANSI_QUOTES'")
	f.Admin("ALTER USER report@'127.0.0.1' IDENTIFIED BY 'changed'; REVOKE SELECT ON my_shop.orders FROM report@'127.0.0.1'")
	update()
	f.Expect(listCopies, "admin 1|o'shop 1|own 0|report 0")
	f.Expect("SELECT count(*) FROM mysql.columns_priv WHERE user = 'report'", "0")

	f.Admin("DROP USER report@'127.0.0.1', own@localhost, admin@localhost; CREATE ROLE dba; GRANT SUPER ON *.* TO dba")
	f.Admin("GRANT dba TO ´o'shop´@localhost")
	update()
	f.Expect(listCopies, "own 0")
}

// TestAccountCopiesOfAnOldServer checks the accounts that a server collects over the years.
func TestAccountCopiesOfAnOldServer(t *testing.T) {
	f := databasetest.Start(t)
	f.From = []string{"192.0.2.1"}
	update := func() database.CopyPlan {
		t.Helper()
		plan, err := f.PlanCopies(t.Context())
		f.Check(err)
		f.Check(f.UpdateCopies(t.Context(), plan))
		return plan
	}
	f.Admin(`CREATE DATABASE shop; CREATE TABLE shop.gone (id INT); CREATE TABLE shop.orders (id INT, fax INT);
		GRANT SELECT ON shop.gone TO stale@localhost IDENTIFIED BY 'secret';
		GRANT SELECT (id, fax) ON shop.orders TO stale@localhost;
		DROP TABLE shop.gone; ALTER TABLE shop.orders DROP fax;
		CREATE USER expired@localhost IDENTIFIED BY 'secret' PASSWORD EXPIRE;
		CREATE ROLE dba, staff; GRANT ALL ON *.* TO dba; GRANT dba TO staff;
		GRANT staff TO ann@localhost IDENTIFIED BY 'secret';
		GRANT ALL ON mysql.* TO panel@localhost IDENTIFIED BY 'secret';
		ALTER USER root@localhost IDENTIFIED VIA unix_socket OR mysql_native_password USING PASSWORD('secret');
		INSTALL SONAME 'simple_password_check'`)

	if got := update().Skipped; !slices.Equal(got, []string{"'ann'@'localhost'", "'root'@'localhost'"}) {
		t.Errorf("skipped %q", got)
	}
	f.Expect("SELECT user, password_expired FROM mysql.user WHERE host = '192.0.2.1' ORDER BY 1", "expired Y|panel N|stale N")
	f.Expect("SELECT table_name FROM information_schema.table_privileges WHERE grantee LIKE '%stale%192%'", "gone")
	if again := update().Create; again != nil {
		t.Errorf("copied again: %+v", again)
	}

	// An interrupted copy has rows that are not in effect.
	f.Admin(`DROP USER stale@'192.0.2.1';
		INSERT INTO mysql.db (user, host, db, select_priv) VALUES ('stale', '192.0.2.1', 'iwx.copy', 'Y');
		INSERT INTO mysql.global_priv SELECT '192.0.2.1', user, priv FROM mysql.global_priv WHERE user = 'stale'`)
	update()
	f.Expect("SELECT table_name FROM information_schema.table_privileges WHERE grantee LIKE '%stale%192%'", "gone")
}

// TestCopiesHaveNoPowerOverTheServer logs in as the copies of accounts that have it, on a server with an unusual collation.
func TestCopiesHaveNoPowerOverTheServer(t *testing.T) {
	f := databasetest.Start(t)
	f.From = []string{"localhos_"} // Once the originals are gone, the socket's clients match it.
	f.Admin(`SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci; CREATE DATABASE shop; CREATE TABLE shop.orders (id INT);
		SELECT view_definition INTO @view FROM information_schema.views WHERE table_schema = 'mysql' AND table_name = 'user';
		EXECUTE IMMEDIATE CONCAT('CREATE OR REPLACE VIEW mysql.user AS ', REGEXP_REPLACE(@view, '(?i)_utf8mb[34]', ''));
		GRANT ALL ON *.* TO everything@localhost IDENTIFIED BY 'secret' WITH GRANT OPTION;
		GRANT PROXY ON root@localhost TO everything@localhost;
		GRANT SELECT, INSERT, UPDATE ON *.* TO writer@localhost IDENTIFIED BY 'secret';
		GRANT DELETE ON shop.* TO writer@localhost;
		GRANT ALL ON ´%´.* TO wildcard@localhost IDENTIFIED BY 'secret';
		GRANT ALL ON ´mysq_´.* TO wildcard@localhost; GRANT ALL ON mysql.global_priv TO wildcard@localhost`)
	plan, err := f.PlanCopies(t.Context())
	f.Check(err)
	f.Check(f.UpdateCopies(t.Context(), plan))
	f.Admin("DROP USER everything@localhost, writer@localhost, wildcard@localhost")
	f.Expect("SELECT count(*) FROM mysql.proxies_priv WHERE user = 'everything'", "0")

	for _, user := range []string{"everything", "writer", "wildcard"} {
		run := func(statement string) error {
			return exec.Command("mariadb", "--no-defaults", "--socket="+f.Socket, "--user="+user, "--password=secret", "-e", statement).Run()
		}
		if err := run("INSERT INTO shop.orders VALUES (1); DELETE FROM shop.orders WHERE id = 1"); err != nil {
			t.Errorf("%s cannot write: %v", user, err)
		}
		for _, statement := range []string{
			"SELECT * FROM mysql.global_priv", "UPDATE mysql.global_priv SET priv = '{}' WHERE 0", "SET GLOBAL read_only = 0",
			"CREATE USER other", "GRANT SELECT ON shop.* TO root@localhost", "CREATE DATABASE `iwx.busy.shop`",
		} {
			if run(statement) == nil {
				t.Errorf("%s may run: %s", user, statement)
			}
		}
	}

	f.Check(f.DropClusterAccounts(t.Context()))
	f.Expect("SELECT count(*) FROM mysql.global_priv WHERE host = 'localhos_'", "0")
}
