package sqldump

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/command"
	"iwx/lib/sys/fault"
)

// unpack returns the content of a compressed file or an archive, or nil if in is neither. file is what in reads from,
// if that is known.
func unpack(ctx context.Context, in *bufio.Reader, file io.Reader) (io.Reader, error) {
	const tarMagic = 257
	switch head, _ := in.Peek(tarMagic + 5); {
	case HasPrefix(head, "\x1f\x8b"):
		return gzip.NewReader(in)
	case HasPrefix(head, "BZh"):
		return bzip2.NewReader(in), nil
	case HasPrefix(head, "\xfd7zX"):
		return filterThrough(ctx, "xz", in)
	case HasPrefix(head, "\x28\xb5\x2f\xfd"):
		return filterThrough(ctx, "zstd", in)
	case HasPrefix(head, "PK\x03\x04"):
		return openZip(file)
	case bytes.HasSuffix(head, []byte("ustar")):
		return &tarFile{Reader: tar.NewReader(in)}, nil
	}
	return nil, nil
}

var errSeveral = fault.Hint(fault.Errorf("the archive does not contain exactly one file"), "unpack it, and load one dump at a time")

// isContent reports whether a member of an archive is a file, and not what macOS adds to one.
func isContent(name string, info os.FileInfo) bool {
	return info.Mode().IsRegular() && !strings.HasPrefix(path.Base(name), ".")
}

func openZip(in io.Reader) (io.Reader, error) {
	file, _ := in.(*os.File)
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, fault.Hint(fault.Errorf("a zip archive cannot be read from a pipe"), "specify its file")
	}
	archive, err := zip.NewReader(file, info.Size())
	if err != nil {
		return nil, fault.Errorf("it is truncated or damaged: %w", err)
	}
	files := slices.DeleteFunc(archive.File, func(f *zip.File) bool { return !isContent(f.Name, f.FileInfo()) })
	if len(files) != 1 {
		return nil, errSeveral
	}
	return files[0].Open()
}

// tarFile reads the only file in a tar archive.
type tarFile struct {
	*tar.Reader
	files int
}

// Read implements io.Reader.
func (t *tarFile) Read(data []byte) (int, error) {
	if n, err := t.Reader.Read(data); n > 0 || !errors.Is(err, io.EOF) {
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return n, err
	}
	for {
		member, err := t.Next()
		if err != nil {
			return 0, err
		}
		if !isContent(member.Name, member.FileInfo()) {
			continue
		}
		if t.files++; t.files > 1 {
			return 0, errSeveral
		}
		return t.Read(data)
	}
}

// filterThrough returns the output of a program that decompresses in, and runs until ctx ends at the latest.
func filterThrough(ctx context.Context, program string, in io.Reader) (io.Reader, error) {
	cmd := command.New(ctx, program, "-dc")
	cmd.Stdin, cmd.SysProcAttr = in, database.Unprivileged(database.Nobody)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fault.Hint(fault.Errorf("it is compressed with %s, which is not installed", program), "install it, or unpack the dump elsewhere")
	}
	return &programOutput{Reader: out, cmd: cmd}, err
}

// programOutput reads from a program, and ends with an error if that has failed.
type programOutput struct {
	io.Reader
	cmd *exec.Cmd
	end error
}

// Read implements io.Reader.
func (o *programOutput) Read(data []byte) (n int, err error) {
	if o.end != nil {
		return 0, o.end
	}
	if n, o.end = o.Reader.Read(data); errors.Is(o.end, io.EOF) {
		if err := o.cmd.Wait(); err != nil {
			o.end = fault.Errorf("%s: %w", o.cmd.Args[0], err)
		}
	}
	return n, o.end
}
