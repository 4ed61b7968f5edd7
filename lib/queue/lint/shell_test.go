package lint

import (
	"strings"
	"testing"

	"iwx/lib/sys/fault"
)

func TestCheckWords(t *testing.T) {
	installed := func(name string) bool { return name == "time" || name == "/opt/my app/run" }
	for _, c := range []struct {
		argv []string
		want string // in the error
		hint string // in the hint
	}{
		{[]string{"A=b", "cmd"}, "A=b before a command requires a shell", "--env A=b"},
		{[]string{"PATH+=:/x", "cmd"}, "requires a shell", "--env"},
		{[]string{"A=b"}, "has no effect on later commands", "--env A=b"},
		{[]string{"cd", "/x"}, "cd is a shell builtin, not a program", "--cwd DIR"},
		{[]string{"export", "A=b"}, "export is a shell builtin, not a program", "--env KEY=VALUE"},
		{[]string{".", "/x"}, ". is a shell builtin, not a program", "bash -c '. /x && COMMAND'"},
		{[]string{"exec", "reboot", "now"}, "exec is a shell builtin, not a program", "iwx-queue add -- reboot now"},
		{[]string{"ulimit", "-n", "9"}, "ulimit is a shell builtin, not a program", "sh -c 'ulimit -n 9'"},
		{[]string{"if", "true"}, "if is a shell builtin, not a program", ""},
		{[]string{"type", "ls"}, "type is a shell builtin, not a program", ""},
		{[]string{"echo\u00a0a"}, `invalid program name "echo\u00a0a": it contains the invisible character U+00A0`, "retype the command"},
		{[]string{"tr\u200bue", "x"}, "invisible character U+200B", ""},
		{[]string{"\x1a"}, "invisible character U+001A", ""},
		{[]string{"true\f"}, "invisible character U+000C", ""},
		{[]string{"\x1b[31mls", "-l"}, "invisible character U+001B", ""},
		{[]string{"\ufefftrue"}, "invisible character U+FEFF", ""},
		{[]string{"$", "apt-get", "update"}, `"$" is a shell`, "add -- apt-get update"},
		{[]string{"#", "ls", "a b"}, "is a shell prompt", "add -- ls 'a b'"},
		{[]string{"%", "ls"}, "is a shell prompt", ""},
		{[]string{"root@web1:~#", "ls"}, "is a shell prompt", ""},
		{[]string{"bob@web1:/etc$", "ls"}, "is a shell prompt", ""},
		{[]string{"manager#", "ls"}, "is a shell prompt", ""},
		{[]string{"bash-5.2$", "ls"}, "is a shell prompt", ""},
		{[]string{"ls", "|", "wc"}, "argument '|' needs a shell: ls", "sh -c 'ls | wc'"},
		{[]string{"ls", "-l", "|", "wc", "-l"}, "argument '|'", ""},
		{[]string{"make", "2>&1"}, "argument '2>&1'", ""},
		{[]string{"make", "&&", "make", "install"}, "argument '&&'", ""},
		{[]string{"make", ";", "true"}, "argument ';'", ""},
		{[]string{"make", "&"}, "argument '&'", ""},
		{[]string{"echo", "x", ">>", "/etc/hosts"}, "argument '>>'", ""},
		{[]string{"make", "2>/dev/null"}, "argument '2>/dev/null'", ""},
		{[]string{"sudo", "ls", "|", "wc"}, "argument '|' needs a shell: sudo", ""},
		{[]string{"grep", "foo", "/x", "|", "wc"}, "argument '|'", ""},
		{[]string{"find", "/x", "|", "wc"}, "argument '|'", ""},
		{[]string{"env", "|", "grep", "x"}, "argument '|' needs a shell: env", ""},
		{[]string{"|", "wc"}, "argument '|'", ""},
	} {
		err := CheckWords(c.argv, true, installed)
		if err == nil || !strings.Contains(err.Error(), c.want) || fault.CodeOf(err) != fault.Usage || !strings.Contains(fault.HintOf(err), c.hint) {
			t.Errorf("%q: got %v, hint %q", c.argv, err, fault.HintOf(err))
		}
	}
	for _, argv := range [][]string{
		{"find", "/", "-name", "*.tmp"},
		{"find", "/x", "-exec", "rm", "{}", ";"},
		{"sudo", "find", "/x", "-exec", "rm", "{}", ";"},
		{"expr", "1", "|", "0"},
		{"expr", "1", "<", "2"},
		{"[", "a", "<", "b", "]"},
		{"cut", "-d", "|", "-f", "1", "/x"},
		{"sudo", "-u", "bob", "cut", "-d", ";", "-f", "1", "/x"},
		{"sort", "-t", "|", "/x"},
		{"awk", "-F", ";", "{print}", "/x"},
		{"tr", "|", ";"},
		{"grep", "-c", ">", "/x"},
		{"sed", "-n", ";", "/x"},
		{"mytool", "--separator", "|"},
		{"sh", "-c", "echo $1", "sh", "|", "x"},
		{"sh", "-c", "a | b"},
		{"echo", "a;b", "x>y"},
		{"test", "-e", "/x"},
		{"true"}, {"printf", "x"}, {"kill", "1"}, {"echo"},
		{"time", "true"},
		{"caf\xe9", "x"}, {"prüfe", "x"}, {"g++", "x"}, {"only-on-nodes@1", "x"}, {"/opt/c#/bin/run", "x"},
		{"/opt/my app/run"},
		{"only-on-nodes", "a b"},
		{"a-b=c", "x"}, // no name of a variable
		{"/opt/x=y"},
	} {
		if err := CheckWords(argv, true, installed); err != nil {
			t.Errorf("%q: %v", argv, err)
		}
	}
	// In a line that no shell has read, quoted characters have no special meaning.
	if err := CheckWords([]string{"mytool", "|", "x"}, false, installed); err != nil {
		t.Errorf("a quoted operator in a line: %v", err)
	}
	if err := CheckWords([]string{"cd", "/x"}, false, installed); err == nil {
		t.Error("cd in a line was taken")
	}
}
