package sitedtool

import (
	"errors"
	"io"
	"os"
	"strings"

	"iwx/lib/cli"
	"iwx/lib/site/sftp"
	"iwx/lib/sys/wait"
)

// login checks a password for pam_exec(8), which passes it on standard input, and sets no PATH.
func login(c *cli.Context) error {
	password, err := io.ReadAll(io.LimitReader(c.Stdin, 1024))
	if err = errors.Join(err, os.Setenv("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")); err == nil {
		err = sftp.Login(c, c.Root, c.Getenv("PAM_USER"), c.Getenv("PAM_RHOST"), strings.TrimSuffix(string(password), "\x00"), c.Now())
	}
	if err != nil {
		_ = wait.Sleep(c, sftp.FailDelay)
	}
	return err
}
