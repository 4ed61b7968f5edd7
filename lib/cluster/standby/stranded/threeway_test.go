package stranded

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"iwx/lib/sys/testenv"
)

// TestThreeWay changes a mirrored directory on the old manager, and on the new one before (early) and after (late) its
// inventory. Each case has its own directory, with the file f, the link l, and the directories d and staged.
func TestThreeWay(t *testing.T) {
	const edit, cat, mode, dirMode = "echo old >f", "cat f", "stat -c %a f", "stat -c %a d"
	cases := map[string]struct{ old, early, late, show, want, conflict string }{
		"edit":          {old: edit, show: "cat f ../../../kept/srv/edit/f; ls -A", want: "old base d f l staged"},
		"edit-and-mode": {old: edit + "; chmod 640 f", show: cat + ";" + mode, want: "old 640"},
		"edit-new":      {late: "echo new >f", show: cat, want: "new"},
		"edit-both":     {old: edit, late: "echo new >f", show: "cat f f.old-*", want: "new old", conflict: "both servers"},
		"edit-early":    {old: edit, early: "echo early >f", show: cat, want: "early", conflict: "both servers"},
		"append-early":  {old: "touch f", early: "echo more >>f", show: "cat f*", want: "base more"},
		"edit-same":     {old: edit, late: edit, show: cat, want: "old"},
		"edit-chmod":    {old: edit, late: "chmod 600 f", show: cat + ";" + mode, want: "base 600", conflict: "both servers"},
		"no-copy":       {old: edit, late: "mkdir -p ../../../kept/srv; touch ../../../kept/srv/no-copy", show: cat, want: "base", conflict: "cannot keep"},
		"emptied":       {old: ": >f", show: cat, want: "base", conflict: "cut it short"},
		"cut":           {old: "truncate -s 2 f", show: cat, want: "base", conflict: "cut it short"},
		"cut-at-page":   {old: "yes | head -c 8192 >f", show: cat, want: "base", conflict: "cut it short"},
		"zeros":         {old: edit + "; truncate -s 5000 f", show: cat, want: "base", conflict: "cut it short"},
		"mode":          {old: "chmod 600 f", show: mode, want: "600"},
		"mode-new":      {old: "touch f", late: "chmod 600 f", show: mode, want: "600"},
		"mode-both":     {old: "chmod 600 f", late: "chmod 640 f", show: mode, want: "640", conflict: "keeps its mode 640"},
		"dir-mode":      {old: "chmod 700 d", late: "touch d/new", show: dirMode, want: "700"},
		"dir-early":     {old: "touch d/old", early: "chmod 700 d", show: dirMode, want: "700", conflict: "keeps its mode 700"},
		"link":          {old: "ln -sfn staged l", show: "readlink l", want: "staged"},
		"link-both":     {old: "ln -sfn staged l", late: "ln -sfn f l", show: "readlink l", want: "f", conflict: "it is a link"},
		"now-link":      {old: edit, late: "ln -sf d/f f", show: cat, want: "one", conflict: "not a regular file"},
		"deleted":       {old: "rm f", early: "touch early", late: "touch late", show: cat, want: "base", conflict: `/f" was deleted on old`},
		"deleted-both":  {old: "rm f", late: "rm f", show: "ls", want: "d l staged"},
		"swap":          {old: "rm -r d; mv staged d", show: "cat d/f", want: "second", conflict: `/staged" was deleted on old`},
		"swap-new":      {old: "echo old >d/f", late: "rm -r d; mv staged d", show: "cat d/f", want: "second", conflict: "both servers"},
		"swap-early":    {old: "echo old >d/f", early: "rm -r d; mv staged d", show: "cat d/f", want: "second", conflict: "both servers"},
	}
	dir := t.TempDir()
	sh := shellIn(t, dir)
	for name := range cases {
		sh("umask 22; mkdir -p old/srv/" + name + "; cd old/srv/" + name + "; mkdir d staged; echo base >f; echo one >d/f; echo second >staged/f; ln -s d l")
	}
	sh("cp -a old new")
	now := time.Now()
	testenv.Until(t, "the coarser clock of the files has caught up", func() bool {
		sh("touch tick")
		info, err := os.Stat(dir + "/tick")
		return err == nil && changeTime(info).After(now)
	})
	for name, tt := range cases {
		sh("cd old/srv/" + name + ";" + tt.old)
		sh("cd new/srv/" + name + ";" + tt.early)
	}
	v := InventoryOf(dir)
	if err := errors.Join(v.Begin(&Former{Name: "old", Since: now, Replaced: now}, nil), v.AddFiles(t.Context(), dir+"/new", []string{"/srv"})); err != nil {
		t.Fatal(err)
	}
	for name, tt := range cases {
		sh("cd new/srv/" + name + ";" + tt.late)
	}
	conflicts := map[string][]string{}
	for _, line := range mergeIn(t, dir).Conflicts {
		name := strings.Split(line, "/")[2]
		conflicts[name] = append(conflicts[name], line)
	}
	if r := mergeIn(t, dir); r.Files+len(r.Conflicts) != 0 {
		t.Errorf("the second merge: %+v", r)
	}
	for name, tt := range cases {
		if got := sh("cd new/srv/" + name + ";" + tt.show); got != tt.want {
			t.Errorf("%s: %s prints %q, want %q", name, tt.show, got, tt.want)
		}
		if got := conflicts[name]; len(got) != min(1, len(tt.conflict)) || got != nil && !strings.Contains(got[0], tt.conflict) {
			t.Errorf("%s: conflicts %q, want %q", name, got, tt.conflict)
		}
	}
}
