// Command generate writes a made-up cPanel account archive. See package cpmove; -h lists the options.
package main

import (
	"os"

	"iwx/testscripts/cpmove"
)

func main() { os.Exit(cpmove.Main(os.Args[1:], os.Stderr)) }
