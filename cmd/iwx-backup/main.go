// Command iwx-backup manages snapshots. See iwx-backup(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/backuptool"
)

func main() { os.Exit(cli.Main(backuptool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
