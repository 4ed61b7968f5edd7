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
			"awk -F : 1 >f", "cut -c 1-3 >f", "perl -pe s/a/b/ >f", "openssl base64 -out f", "xargs -n1 ls -a >f",
		},
		false: {
			"cat", "cat >/dev/null", "echo a >f", "cat a >f", "cat <a >f", "cat >f <<E\na\nE", "date | tee f", "dd if=a of=f",
			"sed -i s/a/b/ a 2>log", "sed -e s/a/b/ a >f", "grep -r x >f", "jq -n 1 >f", "awk 'BEGIN{print 1}' >f", "tar xzf a",
			"tar czf - a >f", "exec <a; cat >f", "exec > >(tee log); date", "put() { cat >f; }; date | put", "head -n 1 a >f",
			"awk -F : 1 a >f", "perl -pi -e s/a/b/ a 2>f", "perl -e print >f", "openssl x509 -in a >f", "xargs -a a ls >f",
		},
	} {
		for _, script := range scripts {
			if got := SavesInput(&queue.Command{Argv: []string{"sh", "-c", script}}); (got != "") != want {
				t.Errorf("%s: got %q", script, got)
			}
		}
	}
}
