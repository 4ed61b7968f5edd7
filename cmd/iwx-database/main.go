// Command iwx-database manages the sites' databases. See iwx-database(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/databasetool"
)

func main() { os.Exit(cli.Main(databasetool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
