package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
)

// ledger is the path of testscripts/run/ledger, which remembers the results of scripts for make check-all. An empty
// ledger remembers nothing.
type ledger string

// pending returns the scripts that have not yet passed on this commit.
func (l ledger) pending(ctx context.Context, scripts []string) []string {
	if l == "" {
		return scripts
	}
	left := slices.DeleteFunc(slices.Clone(scripts), func(script string) bool {
		return exec.CommandContext(ctx, string(l), "passed", script).Run() == nil
	})
	fmt.Printf("%d of %d scripts have already passed on this commit\n", len(scripts)-len(left), len(scripts))
	return left
}

// add records the result of a script, unless the run was interrupted.
func (l ledger) add(ctx context.Context, script string, failed bool) {
	result := "ok"
	if failed {
		result = "FAILED"
	}
	if l != "" && exec.CommandContext(ctx, string(l), "add", script, result).Run() != nil {
		fmt.Printf("note: the result of %s was not recorded\n", script)
	}
}
