package dns_test

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	miekg "github.com/miekg/dns"
	"github.com/rogpeppe/go-internal/txtar"

	"iwx/lib/dns"
	"iwx/lib/sys/testenv"
)

var update = flag.Bool("update", false, "have named-compilezone answer the zone files of testdata again")

// TestCorpus reads the zone files of testdata/zones. Each means what it means to BIND, whose
// answer is beside it: the records, or why the zone is refused. The answers are of BIND 9.20, which
// refuses more than 9.18.
//
// A file "TITLE" or "TITLE @ZONE" is a zone file, of example.org if no zone is named. "head"
// stands before each that has no SOA record. "+NAME" is a file for $INCLUDE. A title with
// "(taken)" is of a zone that BIND refuses for its SOA or name servers, which iwx
// replaces by the cluster's.
func TestCorpus(t *testing.T) {
	groups, err := filepath.Glob("testdata/zones/*.txtar")
	if err != nil || len(groups) == 0 {
		t.Fatal(groups, err)
	}
	total, served := 0, map[string]string{}
	for _, group := range groups {
		archive, err := txtar.ParseFile(group)
		if err != nil {
			t.Fatal(err)
		}
		c := &corpus{included: map[string][]byte{}}
		for _, f := range archive.Files {
			switch {
			case f.Name == "head":
				c.head = f.Data
			case strings.HasPrefix(f.Name, "+"):
				c.included[f.Name[1:]] = f.Data
			}
		}
		var files []txtar.File
		for i, f := range archive.Files {
			if f.Name != answerName {
				files = append(files, f)
			}
			if f.Name == "head" || f.Name == answerName || f.Name[0] == '+' {
				continue
			}
			total++
			answer := ""
			if *update {
				answer = c.ask(t, f)
				files = append(files, txtar.File{Name: answerName, Data: []byte(answer)})
			} else if i+1 < len(archive.Files) && archive.Files[i+1].Name == answerName {
				answer = string(archive.Files[i+1].Data)
			} else {
				t.Errorf("%s: %s has no answer of BIND", group, f.Name)
				continue
			}
			t.Run(f.Name, func(t *testing.T) {
				if text := c.compare(t, f, answer); text != "" {
					served[fmt.Sprint("z", len(served))] = text
				}
			})
		}
		if *update {
			archive.Files = files
			if err := os.WriteFile(group, txtar.Format(archive), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	if total < 200 {
		t.Errorf("%d zone files", total)
	}
	t.Run("served", func(t *testing.T) { loads(t, served) })
}

const answerName = "BIND"

// corpus has the common parts of a group of zone files.
type corpus struct {
	head     []byte
	included map[string][]byte
}

// zone returns the name of a zone, and its whole file.
func (c *corpus) zone(f txtar.File) (zone string, text []byte) {
	zone = "example.org"
	if _, name, found := strings.Cut(f.Name, " @"); found {
		zone, _, _ = strings.Cut(name, " ")
	}
	if bytes.Contains(f.Data, []byte("SOA")) || strings.Contains(f.Name, "(taken)") {
		return zone, f.Data
	}
	return zone, slices.Concat(c.head, f.Data)
}

// ask returns named-compilezone's answer, with names relative to the zone.
func (c *corpus) ask(t *testing.T, f txtar.File) string {
	testenv.Need(t, "named-compilezone")
	dir := t.TempDir()
	zone, text := c.zone(f)
	files := map[string][]byte{"zone": text}
	for name, data := range c.included {
		files[name] = data
	}
	for name, data := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// Use the defaults of a primary, which depend on the version here: only check-names refuses zones.
	cmd := exec.Command("named-compilezone", "-i", "local", "-k", "fail", "-M", "warn", "-n", "warn", "-S", "warn", "-F", "text", "-s", "full", "-o", "out", zone, "zone")
	cmd.Dir = dir
	said, err := cmd.CombinedOutput()
	if err != nil {
		first, _, _ := strings.Cut(string(said), "\n")
		return "refused: " + buffers.ReplaceAllString(first, "buffer") + "\n"
	}
	out, err := os.ReadFile(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for line := range strings.Lines(string(out)) {
		if m := compiled.FindStringSubmatch(line); m != nil && m[3] != "SOA" {
			fmt.Fprintf(&b, "%s %s IN %s %s\n", m[1], m[2], m[3], m[4])
		}
	}
	return b.String()
}

// buffers matches memory addresses, which differ in each run.
var buffers = regexp.MustCompile(`buffer-0x[0-9a-f]+`)

// compiled is a line of named-compilezone.
var compiled = regexp.MustCompile(`^(\S+)\s+(\d+)\s+IN\s+(\S+)\s+(.*\S)`)

// compare compares the zone that iwx makes of a zone file with BIND's answer. It returns the zone
// that iwx would have BIND serve, or "" if the zone is refused.
func (c *corpus) compare(t *testing.T, f txtar.File, answer string) string {
	zone, text := c.zone(f)
	file, err := dns.Read(dns.Source{Name: "zone", Text: text, Zone: zone, Include: func(name string) ([]byte, error) {
		if data, found := c.included[name]; found {
			return data, nil
		}
		return nil, fs.ErrNotExist
	}})
	in := &dns.Defaults{Nameservers: []string{"ns.example.net"}, Hostmaster: "dns@example.net"}
	var render func(uint32) string
	if err == nil {
		made := &dns.Zone{Name: zone, Imported: true, Sets: file.Sets}
		if render, err = dns.Render(made, in); err == nil {
			sets, _ := made.Compose(in)
			for _, p := range dns.Problems(zone, sets) {
				if p.Severity == dns.Wrong {
					err = p.Err
				}
			}
		}
	}
	if refused := strings.HasPrefix(answer, "refused: ") && !strings.Contains(f.Name, "(taken)"); refused || err != nil {
		if !refused || err == nil {
			t.Errorf("%v, and BIND: %s", err, answer)
		}
		return ""
	}
	if strings.HasPrefix(answer, "refused: ") {
		return render(1)
	}

	// Each of BIND's records is there, or listed as left out.
	var left []string
	for _, l := range file.LeftOut {
		left = append(left, l.Records...)
	}
	for line := range strings.Lines(answer) {
		w := strings.Fields(line)
		name, kind := strings.ToLower(strings.TrimSuffix(w[0], ".")), w[3]
		relative, err := dns.ParseName(zone, w[0])
		if err != nil {
			t.Error(err)
		}
		has := slices.ContainsFunc(file.Sets, func(s dns.Set) bool { return s.Name == relative && s.Type == kind })
		if has == slices.Contains(left, name+" "+kind) {
			t.Errorf("%s %s is not there, or also left out: %v", name, kind, file.LeftOut)
		}
	}

	// BIND's own output has the same meaning.
	theirs, err := dns.Read(dns.Source{Name: "answer", Text: []byte(answer), Zone: zone})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := records(t, file), records(t, theirs); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return render(1)
}

// records lists the records of a file, sorted, so that the same data always reads the same.
func records(t *testing.T, f *dns.File) (list []string) {
	for _, set := range f.Sets {
		for _, data := range set.Data {
			rr, err := miekg.NewRR(fmt.Sprintf("x. %d IN %s %s", set.TTL, set.Type, data))
			if err != nil || rr == nil {
				t.Fatalf("%s %s: %v", set.Type, data, err)
			}
			wire := make([]byte, miekg.Len(rr)+100)
			n, err := miekg.PackRR(rr, wire, 0, nil, false)
			if err != nil {
				t.Fatalf("%s %s: %v", set.Type, data, err)
			}
			list = append(list, fmt.Sprintf("%s %d %s %s", set.Name, set.TTL, set.Type, hex.EncodeToString(wire[n-int(rr.Header().Rdlength):n])))
		}
	}
	slices.Sort(list)
	return list
}

// loads has BIND load all zones that iwx would give it.
func loads(t *testing.T, zones map[string]string) {
	testenv.Need(t, "named-checkconf")
	dir := t.TempDir()
	conf := &strings.Builder{}
	for name, text := range zones {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		zone := strings.TrimSuffix(strings.Fields(text)[1], ".")
		fmt.Fprintf(conf, "view %s { zone %q { type primary; file %q; }; };\n", name, zone, file)
	}
	file := filepath.Join(dir, "named.conf")
	if err := os.WriteFile(file, []byte(conf.String()), 0o644); err != nil {
		t.Fatal(err)
	}
	if said, err := exec.Command("named-checkconf", "-z", file).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, said)
	}
}
