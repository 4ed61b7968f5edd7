package lint

import (
	"testing"

	"iwx/lib/queue"
)

func TestSavesInput(t *testing.T) {
	for want, scripts := range map[bool][]string{
		true: {
			"cat >f", "cat - >>f", "umask 077; sudo sh -c 'cat >f'", "base64 -d | gunzip >f", "dd of=f", "tee -a f >/dev/null",
			"install -m 600 /dev/stdin f", "sed -e s/a/b/ >f", "grep -v x >f", `x=$(cat); echo "$x" >f`, "tar xzf - -C /opt",
			"tar -C /opt -x", "gpg --dearmor -o f", "{ echo a; cat; } >f", `while read l; do echo "$l"; done >f`, "sort -u -o f",
		},
		false: {
			"cat", "cat >/dev/null", "echo a >f", "cat a >f", "cat <a >f", "cat >f <<E\na\nE", "date | tee f", "dd if=a of=f",
			"sed -i s/a/b/ a 2>log", "sed -e s/a/b/ a >f", "grep -r x >f", "jq -n 1 >f", "awk 'BEGIN{print 1}' >f", "tar xzf a",
			"tar czf - a >f", "exec <a; cat >f", "exec > >(tee log); date", "put() { cat >f; }; date | put", "head -n 1 a >f",
		},
	} {
		for _, script := range scripts {
			if got := SavesInput(&queue.Command{Argv: []string{"sh", "-c", script}}); (got != "") != want {
				t.Errorf("%s: got %q", script, got)
			}
		}
	}
}
