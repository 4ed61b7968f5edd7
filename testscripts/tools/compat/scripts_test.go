package compat_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"iwx/testscripts/harness"
)

// latestRelease is the only earlier commit that CI builds.
const latestRelease = "4c46fd4e"

func TestMain(m *testing.M) { harness.Main(m) }

func TestScripts(t *testing.T) { harness.Run(t) }

// TestEarlierReleases runs the scripts that need a release before the latest. It is one of the slow tests.
func TestEarlierReleases(t *testing.T) {
	scripts, err := filepath.Glob("earlier/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	harness.RunFiles(t, scripts)
}

// TestOtherScriptsNeedOnlyTheLatestRelease keeps CI from building more releases, each of which takes minutes.
func TestOtherScriptsNeedOnlyTheLatestRelease(t *testing.T) {
	tools := os.DirFS("..")
	version := regexp.MustCompile(`(?m)^(?:\[\S+\] +)*version +(\S+)$`)
	err := fs.WalkDir(tools, ".", func(path string, _ fs.DirEntry, err error) error {
		if path == "compat/earlier" {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".txtar" {
			return err
		}
		script, err := fs.ReadFile(tools, path)
		for _, match := range version.FindAllSubmatch(script, -1) {
			if commit := string(match[1]); commit != latestRelease {
				t.Errorf("%s needs %s: use %s, or move it to compat/earlier", path, commit, latestRelease)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
