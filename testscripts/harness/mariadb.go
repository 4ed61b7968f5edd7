package harness

import (
	"os"
	"os/exec"
	"path/filepath"

	"github.com/rogpeppe/go-internal/testscript"
)

// mariadbd is the command "mariadbd ROOT ADDR". It starts an empty MariaDB with its socket below ROOT.
func mariadbd(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: mariadbd ROOT ADDR [OPTION...]")
	}
	root := ts.MkAbs(args[0])
	socket := filepath.Join(root, "run/mysqld/mysqld.sock")
	ts.Check(os.MkdirAll(filepath.Dir(socket), 0o755))
	// A starting server deletes all temporary tables in its tmpdir, including those of other servers.
	options := []string{"--no-defaults", "--user=root", "--datadir=" + filepath.Join(root, "mariadb"), "--tmpdir=" + filepath.Dir(socket), "--skip-name-resolve",
		"--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M", "--innodb-flush-log-at-trx-commit=0", "--debug-no-sync"}
	if out, err := exec.Command("mariadb-install-db", append(options, "--auth-root-authentication-method=socket", "--skip-test-db")...).CombinedOutput(); err != nil {
		ts.Fatalf("mariadb-install-db: %v\n%s", err, out)
	}
	service(ts, root, socket, exec.Command("mariadbd", append(append(options, args[2:]...), "--skip-ssl", "--socket="+socket, "--bind-address="+args[1])...))
}
