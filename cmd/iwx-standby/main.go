// Command iwx-standby manages takeovers by the standby. See iwx-standby(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/standbytool"
)

func main() { os.Exit(cli.Main(standbytool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
