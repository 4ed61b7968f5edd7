// Command iwx-job starts the jobs of sites, for cron(8). See iwx-job(8).
package main

import (
	"os"
	"time"

	"iwx/lib/site/job"
)

func main() { os.Exit(job.Main(os.Args, os.Stdin, os.Stdout, os.Stderr, time.Now)) }
