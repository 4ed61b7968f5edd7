// Package lbcompare sends the same requests to a web server and to a virtual IP in front of it, and compares the answers.
// The web server has hand-written virtual hosts, those of apache.conf or nginx.conf, and the clients are curl and a
// WebSocket client. requests.go lists the requests, and permitted.go what may differ.
package lbcompare

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

const usage = `usage: lbcompare write DIR NAME=VALUE...       write apache.conf, nginx.conf and the files that they serve; see Site
       lbcompare application ADDR:PORT          run the application behind their reverse proxy
       lbcompare compare CLIENT SERVER VIP      compare the answers that the address CLIENT gets from both`

// Main runs the command, and returns its exit code.
func Main(args []string, stdout, stderr io.Writer) int {
	err := Run(args, stdout)
	if err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

// Run runs the command.
func Run(args []string, stdout io.Writer) error {
	switch {
	case len(args) >= 2 && args[0] == "write":
		return write(args[1], args[2:])
	case len(args) == 2 && args[0] == "application":
		return serveApplication(args[1])
	case len(args) == 4 && args[0] == "compare":
		c := comparison{client: args[1], server: args[2], vip: args[3]}
		return c.run(stdout)
	}
	return errors.New(usage)
}

// comparison has the addresses of one run.
type comparison struct {
	client, server, vip string
}

// run compares the answers to all requests, and prints how many are equal.
func (c comparison) run(stdout io.Writer) error {
	var failures []error
	equal := 0
	for _, r := range requests() {
		difference, err := c.compare(r)
		switch {
		case err != nil:
			failures = append(failures, fmt.Errorf("%s: %w", r, err))
		case difference != "":
			failures = append(failures, fmt.Errorf("%s:\n%s", r, difference))
		default:
			equal++
		}
	}
	fmt.Fprintf(stdout, "%d of %d answers are equal\n", equal, len(requests()))
	return errors.Join(failures...)
}

// compare returns the lines in which the two answers to a request differ. It fails unless the direct answer is the
// expected one, so that two error pages never count as a success.
func (c comparison) compare(r request) (difference string, err error) {
	direct, err := r.send(c.client, c.server)
	if err != nil {
		return "", err
	}
	if err := r.check(direct, c.client); err != nil {
		return "", fmt.Errorf("sent directly: %w\n%s", err, strings.Join(direct, "\n"))
	}
	balanced, err := r.send(c.client, c.vip)
	if err != nil {
		return "", err
	}
	for _, rule := range permitted() {
		direct, balanced = rule.apply(direct), rule.apply(balanced)
	}
	return onlyIn("directly", direct, balanced) + onlyIn("balanced", balanced, direct), nil
}

// onlyIn returns the lines that an answer has more often than the other.
func onlyIn(label string, one, other answer) (text string) {
	other = slices.Clone(other)
	for _, line := range one {
		i := slices.Index(other, line)
		if i < 0 {
			text += fmt.Sprintf("\t%s: %.200s\n", label, line)
			continue
		}
		other = slices.Delete(other, i, i+1)
	}
	return text
}
