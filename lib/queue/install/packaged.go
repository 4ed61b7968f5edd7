package install

import (
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"iwx/lib/queue"
	"iwx/lib/sys/command"
)

// Packaged reports for each of the files that belongs to a package whether it is still as that has installed it.
// A package manager that is missing or fails knows no files.
func (n Node) Packaged(ctx context.Context, files Files) map[string]bool {
	stock := n.packageDigests(ctx, files)
	packaged := map[string]bool{}
	for path, version := range files {
		if version.Kind != queue.ItemFile || stock[path] == "" {
			continue
		}
		content, err := n.ReadFile(path)
		if err != nil {
			continue
		}
		short, long := md5.Sum(content), sha256.Sum256(content)
		packaged[path] = stock[path] == hex.EncodeToString(short[:]) || stock[path] == hex.EncodeToString(long[:])
	}
	return packaged
}

// packageDigests returns the digests that dpkg(1), ucf(1) and rpm(8) have recorded for configuration files, by path.
// They are MD5 for the first two, and SHA-256 for the last.
func (n Node) packageDigests(ctx context.Context, files Files) map[string]string {
	digests := map[string]string{}
	database := filepath.Join("/", n.Root, "var/lib/dpkg")
	conffiles, _ := command.Run(ctx, "dpkg-query", "--admindir="+database, "--show", "--showformat=${Conffiles}\n")
	for line := range strings.Lines(string(conffiles)) {
		if fields := strings.Fields(line); len(fields) >= 2 {
			digests[fields[0]] = fields[1]
		}
	}

	ucf, _ := os.ReadFile(filepath.Join("/", n.Root, "var/lib/ucf/hashfile"))
	args := []string{"--root", filepath.Join("/", n.Root), "--query", "--queryformat", `[%{FILEDIGESTS}  %{FILENAMES}\n]`, "--file"}
	rpm, _ := command.Run(ctx, "rpm", slices.AppendSeq(args, maps.Keys(files))...) // It fails if any file is in no package.
	for line := range strings.Lines(string(ucf) + string(rpm)) {
		if digest, path, found := strings.Cut(strings.TrimSuffix(line, "\n"), "  "); found {
			digests[path] = digest
		}
	}
	return digests
}
