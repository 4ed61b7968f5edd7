package ownership

import (
	"errors"
	"os"
	"strings"
	"testing"

	"iwx/lib/site"
)

func TestReveals(t *testing.T) {
	s := &site.Site{Settings: site.Settings{PHP: "8.2", Htaccess: site.OwnHtaccess, Closed: []string{"^/closed/"}}}
	s.SetDir(t.TempDir())
	err := errors.Join(os.MkdirAll(s.Root+"/app", 0o755), os.WriteFile(s.Root+"/app/.htaccess", []byte("Deny from all"), 0o644),
		os.Symlink("../home/linked.php", s.Root+"/a.txt"), os.Symlink("../home/files", s.Root+"/files"), os.Symlink(".", s.Root+"/app/loop"))
	p, findErr := FindPublic(t.Context(), Live("", s), []*site.Site{s})
	if err != nil || findErr != nil {
		t.Fatal(err, findErr)
	}
	for file, want := range map[string]bool{
		"public_html/wp-config.txt <?php SECRET": true,
		"public_html/a.php <?php '?>'; SECRET":   false,
		"public_html/a.php <?php ?> SECRET":      true,
		"public_html/a.php <? SECRET":            true,
		"public_html/.env SECRET":                false,
		"public_html/.well-known/a SECRET":       true,
		"public_html/closed/a.yml SECRET":        false,
		"public_html/app/etc/local.xml SECRET":   false,
		"home/a.ini SECRET":                      false,
		"home/linked.php <?php SECRET":           true,
		"home/files/a.ini SECRET":                true,
		"home/app/uploads/a.txt SECRET":          true,
	} {
		if name, text, _ := strings.Cut(file, " "); p.Reveals(name, []byte(text), []byte("SECRET")) != want {
			t.Errorf("%s: want %t", file, want)
		}
	}
}
