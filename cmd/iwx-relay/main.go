// Command iwx-relay connects a balancer's clients to the local services, from their own addresses. See iwx-relay(8).
package main

import (
	"os"

	"iwx/lib/cli"
	"iwx/lib/tool/relaytool"
)

func main() { os.Exit(cli.Main(relaytool.Tool(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }
