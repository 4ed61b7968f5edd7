package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// needsTesting is the line with which a script says that it cannot pass on the installed kernel.
const needsTesting = "\n# needs KERNEL=testing\n"

// checkKernel fails if a script needs the kernel that testscripts/lab/kernel unpacks, and the lab would boot another.
func checkKernel(script, release string) error {
	text, err := os.ReadFile(script)
	if err != nil {
		return err
	}
	kernel, _ := exec.LookPath("linux.uml") // If there is none, make lab installs it.
	if !strings.Contains(string(text), needsTesting) || kernel == filepath.Join(cacheDir(), "kernel/usr/bin/linux.uml") {
		return nil
	}
	return fmt.Errorf("%s needs the kernel of Debian testing; run: make lab KERNEL=testing RELEASE=%s SCRIPTS=%s RUN=%s",
		scriptName(script), release, filepath.Dir(script), scriptName(script))
}
