package load

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os/signal"
	"syscall"
	"time"
)

// Command runs the load as a separate program, since a process is in one network namespace. It
// sends requests until it gets SIGTERM or the time is over, and writes the answers as JSON lines.
// The arguments are its flags, the address, and the site.
func Command(ctx context.Context, args []string, stdout io.Writer) error {
	flags := flag.NewFlagSet("load", flag.ContinueOnError)
	rate := flags.Int("rate", 300, "requests a `second`")
	timeout := flags.Duration("timeout", 3*time.Second, "for one request")
	length := flags.Duration("for", 24*time.Hour, "how long")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() < 1 || flags.NArg() > 2 || *rate < 1 {
		return fmt.Errorf("load: usage: load [-rate N] [-timeout D] [-for D] HOST:PORT [SITE]")
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, *length)
	defer cancel()
	l := &Load{Address: flags.Arg(0), Site: flags.Arg(1), Rate: *rate, Timeout: *timeout}
	out := json.NewEncoder(stdout)
	for _, a := range l.Run(ctx) {
		if err := out.Encode(a); err != nil {
			return err
		}
	}
	return nil
}

// Read reads the output of Command.
func Read(r io.Reader) (list Answers, err error) {
	in := json.NewDecoder(r)
	for {
		var a Answer
		switch err := in.Decode(&a); err {
		case nil:
			list = append(list, a)
		case io.EOF:
			return list, nil
		default:
			return nil, fmt.Errorf("load: %w", err)
		}
	}
}
