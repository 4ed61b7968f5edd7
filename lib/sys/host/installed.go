package host

import (
	"context"
	"path/filepath"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/command"
)

// HasBIND reports whether BIND is installed below root, which is the case if it has a named.conf.
func HasBIND(root string) bool {
	return atomicfile.Exists(filepath.Join("/", root, FamilyOf(root).DNS.Config))
}

// HasSieve reports whether Dovecot has Sieve and ManageSieve, which Debian has in one package.
func HasSieve(ctx context.Context) bool { return DovecotHas(ctx, "managesieve") }

// DovecotHas reports whether Dovecot is installed with one of its optional programs, such as "lmtp".
func DovecotHas(ctx context.Context, program string) bool {
	libexec, err := command.Recall(ctx, nil, "doveconf", "-d", "-h", "libexec_dir")
	return err == nil && atomicfile.Exists(filepath.Join(libexec, program))
}
