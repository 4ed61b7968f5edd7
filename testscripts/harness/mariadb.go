package harness

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/rogpeppe/go-internal/testscript"

	"iwx/lib/sys/flock"
)

// mariadbd is the command "mariadbd ROOT ADDR". It starts an empty MariaDB with its socket below ROOT.
func mariadbd(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: mariadbd ROOT ADDR [OPTION...]")
	}
	root := ts.MkAbs(args[0])
	socket := filepath.Join(root, "run/mysqld/mysqld.sock")
	ts.Check(os.MkdirAll(filepath.Dir(socket), 0o755))
	ts.Check(openUp(root)) // Dumps are loaded by an unprivileged client.
	data := filepath.Join(root, "mariadb")
	ts.Check(ts.Exec("mariadb-data", data))
	// A starting server deletes all temporary tables in its tmpdir, including those of other servers.
	options := append(smallMariaDB(), "--datadir="+data, "--tmpdir="+filepath.Dir(socket))
	options = append(options, args[2:]...)
	options = append(options, "--skip-ssl", "--socket="+socket, "--bind-address="+args[1])
	service(ts, root, socket, exec.Command("mariadbd", options...))
}

// smallMariaDB returns the options of a server that is cheap to run.
func smallMariaDB() []string {
	return []string{
		"--no-defaults", "--user=root", "--skip-name-resolve", "--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M",
		"--innodb-flush-log-at-trx-commit=0", "--debug-no-sync",
	}
}

// mariadbData is the program "mariadb-data DIR". It creates the data directory of a new MariaDB that runs as root.
func mariadbData() {
	if err := copyNewData(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "mariadb-data:", err)
		os.Exit(1)
	}
}

// copyNewData copies a template beside the tools, which the first script of an area installs.
func copyNewData(dir string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	template := filepath.Join(filepath.Dir(program), "mariadb-template")
	if err := installOnce(template); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	return runQuietly("cp", "-aT", template, dir)
}

// installOnce runs mariadb-install-db, unless the directory exists. Other scripts wait for it.
func installOnce(template string) error {
	lock, err := flock.File(template+".lock", flock.Lock)
	if err != nil {
		return err
	}
	defer lock.Close()
	if _, err := os.Stat(template); err == nil {
		return nil
	}
	scratch, err := os.MkdirTemp(filepath.Dir(template), "mariadb")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	data := filepath.Join(scratch, "data")
	options := append(smallMariaDB(), "--datadir="+data, "--tmpdir="+scratch, "--auth-root-authentication-method=socket", "--skip-test-db")
	if err := runQuietly("mariadb-install-db", options...); err != nil {
		return err
	}
	return os.Rename(data, template)
}

// runQuietly runs a program, and returns its output as part of the error.
func runQuietly(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", program, err, out)
	}
	return nil
}

// databaseIP is the command "database-ip ADDR ROOT ADDR [ROOT ADDR...]". It stands in for a quorum IP that moves, by
// passing connections to port 3306 of the first address on to the address of the first server that is a manager.
func databaseIP(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 || len(args)%2 == 0 {
		ts.Fatalf("usage: database-ip ADDR ROOT ADDR [ROOT ADDR...]")
	}
	listener, err := net.Listen("tcp", args[0]+":3306")
	ts.Check(err)
	ts.Defer(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go passToManager(client, args[1:])
		}
	}()
}

// passToManager connects a client to a manager's MariaDB. servers has the root and the address of each server.
func passToManager(client net.Conn, servers []string) {
	defer client.Close()
	for server := range slices.Chunk(servers, 2) {
		if _, err := os.Stat(filepath.Join(server[0], "var/lib/iwx/pki/ca.key")); err != nil {
			continue
		}
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: client.RemoteAddr().(*net.TCPAddr).IP}} // Accounts name that address.
		database, err := dialer.Dial("tcp", server[1]+":3306")
		if err != nil {
			continue
		}
		go func() {
			_, _ = io.Copy(database, client)
			database.Close()
		}()
		_, _ = io.Copy(client, database)
		return
	}
}

// managedAccount has the privileges of the master user of Amazon RDS, except for SET_ANY_DEFINER.
const managedAccount = `CREATE USER admin IDENTIFIED BY 'secret';
GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES, CREATE TEMPORARY TABLES,
LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT,
TRIGGER, CREATE ROLE, DROP ROLE, APPLICATION_PASSWORD_ADMIN, ROLE_ADMIN, XA_RECOVER_ADMIN ON *.* TO admin WITH GRANT OPTION;
`

// mysqld is the command "mysqld ROOT ADDR". It starts an empty MySQL with managedAccount, and writes the settings for it
// below ROOT, which a running daemon reads at a SIGHUP. Root can log in at the socket ROOT/mysql/socket.
func mysqld(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: mysqld ROOT ADDR [OPTION...]")
	}
	root, program := ts.MkAbs(args[0]), filepath.Join(ts.Getenv("IWX_MYSQL"), "bin/mysqld")
	dir := filepath.Join(root, "mysql")
	ts.Check(os.MkdirAll(dir, 0o755))
	ts.Check(os.WriteFile(dir+"/init.sql", []byte(managedAccount), 0o600))
	ts.Check(os.WriteFile(root+"/etc/iwx/mysql.cnf", []byte("[client]\nuser = admin\npassword = secret\n"), 0o600))
	ts.Check(os.WriteFile(root+"/etc/iwx/iwx.toml", []byte("[database]\nserver = \""+args[1]+"\"\nlogin = \"/etc/iwx/mysql.cnf\"\n"), 0o644))
	options := []string{"--no-defaults", "--user=root", "--datadir=" + dir + "/data", "--tmpdir=" + dir, "--innodb-flush-method=nosync", "--sync-binlog=0"}
	if out, err := exec.Command(program, append(options, "--initialize-insecure", "--init-file="+dir+"/init.sql")...).CombinedOutput(); err != nil {
		ts.Fatalf("mysqld --initialize-insecure: %v\n%s", err, out)
	}
	service(ts, root, dir+"/socket", exec.Command(program, append(append(options, args[2:]...), "--skip-name-resolve", "--mysqlx=OFF", "--socket="+dir+"/socket", "--bind-address="+args[1])...))
}
