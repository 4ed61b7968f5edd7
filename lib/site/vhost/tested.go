package vhost

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"iwx/lib/site"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
	"iwx/lib/sys/lists"
)

// Apache needs seconds to test thousands of virtual hosts. Most of them are self-contained: the result for one
// depends on its file, its certificate and the server's own configuration, and not on other self-contained ones. If
// none of that has changed since a test that Apache passed, the next test leaves the virtual host out.
//
// nginx always tests everything: its tables of names have a size, so that any two sites can clash.

// tested describes the files of a configuration. It counts only for files whose stamps are still the same, so
// losing or damaging it costs one whole test.
type tested struct {
	rest  string              // digest of the stamps of all but the self-contained virtual hosts; "" if unknown
	hosts map[string]hostFile // the virtual hosts of sites, by the names of their files
}

// hostFile describes the file of a site's virtual host.
type hostFile struct {
	stamp       string // of the file and the certificate
	contained   bool   // it is self-contained
	certificate string // path; "" for none
}

// testChanged returns what TestConfig does, but faster if only self-contained virtual hosts have changed since
// its last success. Each error comes from a test of the whole configuration.
func (s *Server) testChanged(ctx context.Context) error {
	if s.Syntax != "apache" {
		return s.TestConfig(ctx)
	}
	names, err := site.FileNames(s.belowRoot(s.sites))
	if err != nil {
		return s.TestConfig(ctx)
	}
	before := s.readTested()
	now := s.describe(names, before)
	needed := slices.DeleteFunc(names, func(name string) bool { return now.hosts[name].contained && now.hosts[name] == before.hosts[name] })
	leftOut, passed := len(names)-len(needed), false
	if now.rest == before.rest && leftOut > len(now.hosts)/2 { // else a copy saves no time
		_, err := s.queryOnly(ctx, needed, "-t")
		passed = err == nil
	}
	if !passed {
		if err := s.TestConfig(ctx); err != nil {
			return err
		}
	}
	_ = os.WriteFile(s.tested, now.encode(), 0o600) // without it, the next test is a whole one
	return nil
}

// describe returns the present state of the configuration, nothing if that cannot be read. names are those in the
// directory of virtual hosts. It reads only those virtual hosts of sites that differ from before.
func (s *Server) describe(names []string, before tested) tested {
	dir := s.belowRoot(s.sites)
	existing, err := s.Existing()
	if err != nil {
		return tested{}
	}
	program, _ := exec.LookPath(s.Name) // without it, the test fails
	rest := append(existing.Files(), program)
	now := tested{hosts: make(map[string]hostFile, len(names))}
	for _, name := range names {
		path := dir + "/" + name
		if domainOf(name) == "" {
			if path != s.File(otherNamesFile) { // each new site changes it, but only its virtual host
				rest = append(rest, path)
			}
			continue
		}
		file, own := before.hosts[name], atomicfile.Stamp(path)
		if file.stamp != own+atomicfile.Stamp(file.certificate) || own == "" {
			text, err := atomicfile.ReadText(path)
			file.certificate, file.contained = selfContained(text)
			file.stamp, file.contained = own+atomicfile.Stamp(file.certificate), file.contained && err == nil && own != ""
		}
		if now.hosts[name] = file; !file.contained {
			rest = append(rest, path)
		}
	}
	slices.Sort(rest)
	sum := sha256.New()
	for _, path := range rest {
		fmt.Fprintln(sum, path, atomicfile.Stamp(path))
	}
	now.rest = fmt.Sprintf("%x", sum.Sum(nil))
	return now
}

// encode returns the text for readTested: the digest, and a line for each virtual host.
func (t tested) encode() []byte {
	text := append(make([]byte, 0, 100*len(t.hosts)), t.rest+"\n"...)
	for name, file := range t.hosts {
		for _, field := range []string{name, "\t", file.stamp, "\t", strconv.FormatBool(file.contained), "\t", file.certificate, "\n"} {
			text = append(text, field...)
		}
	}
	return text
}

// readTested returns the state of the configuration at the last success of testChanged; nothing if it is unknown.
func (s *Server) readTested() (t tested) {
	text, _ := atomicfile.ReadText(s.tested)
	t.rest, text, _ = strings.Cut(text, "\n")
	t.hosts = make(map[string]hostFile, strings.Count(text, "\n"))
	for line := range strings.Lines(text) {
		line, whole := strings.CutSuffix(line, "\n")
		if f := strings.Split(line, "\t"); whole && len(f) == 4 {
			t.hosts[f[0]] = hostFile{stamp: f[1], contained: f[2] == "true", certificate: f[3]}
		}
	}
	return t
}

// containedDirectives are the directives, in lower case, that define nothing for other virtual hosts, and for which
// Apache's test needs no file. A missing DocumentRoot is only a warning.
const containedDirectives = `<virtualhost <directory <directorymatch <location <locationmatch <files <filesmatch <if <elseif <else> <ifmodule
	servername serveralias serveradmin documentroot directoryindex alias options allowoverride require errordocument addoutputfilterbytype
	sethandler proxypass proxypassmatch proxytimeout limitrequestbody redirect redirectmatch rewriteengine rewritecond rewriterule header requestheader setenv`

// containedLines returns the sets of containedDirectives and of the lines of the built-in template.
var containedLines = sync.OnceValues(func() (directives, lines map[string]bool) {
	directives, lines = lists.Set(strings.Fields(containedDirectives)), map[string]bool{}
	text, _ := builtin.ReadFile("template/default.apache") // it is embedded
	for line := range strings.Lines(string(text)) {
		lines[strings.TrimSpace(line)] = true
	}
	return directives, lines
})

// certificateLine matches the directive for a certificate, as the built-in template writes it.
var certificateLine = input.Pattern(`^SSLCertificateFile "(/[^"\\$\t]+)"$`)

// selfContained reports whether the text of a site's file is self-contained, and returns the path of its
// certificate. Each line has to be one of the built-in template, or one of containedDirectives without a variable.
func selfContained(text string) (certificate string, is bool) {
	directives, lines := containedLines()
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		name, _, _ := strings.Cut(line, " ")
		switch {
		case name == "SSLCertificateFile":
			found := certificateLine().FindStringSubmatch(line)
			if found == nil || certificate != "" && certificate != found[1] {
				return "", false
			}
			certificate = found[1]
		case line == "" || line[0] == '#' || lines[line] || strings.HasPrefix(line, "</"):
		case !directives[strings.ToLower(name)] || strings.Contains(line, "${"):
			return "", false
		}
	}
	return certificate, true
}

// queryOnly is queryConfig for a copy of Apache's configuration. Of the directory of virtual hosts, the copy has
// only the files with these names.
func (s *Server) queryOnly(ctx context.Context, names []string, args ...string) (string, error) {
	scratch, err := os.MkdirTemp("", "iwx-config-*")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(scratch)
	kept := lists.Set(names)
	config, err := s.copyConfig(scratch, nil, func(name string) bool { return kept[name] })
	if err != nil {
		return "", err
	}
	return s.queryWithin(ctx, queryLimit+time.Duration(len(names))*readingTime, config, args...)
}
