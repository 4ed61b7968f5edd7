// Command iwx-sited starts the PHP-FPM and the Apache of each site on demand. See iwx-sited(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/sitedtool"
)

func main() { os.Exit(cli.Main(sitedtool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
