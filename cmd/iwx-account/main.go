// Command iwx-account manages customers' accounts. See iwx-account(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/accounttool"
)

func main() { os.Exit(cli.Main(accounttool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
