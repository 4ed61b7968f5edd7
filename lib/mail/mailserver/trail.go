package mailserver

import (
	"context"
	"fmt"
	netmail "net/mail"
	"net/netip"
	"slices"
	"strings"
	"time"

	"iwx/lib/mail"
	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/host"
	"iwx/lib/sys/input"
)

// trailReader reads the arrivals of queued messages from their headers; see whose.
type trailReader struct {
	networks []string // mynetworks
	nodes    []string // A former manager no longer trusts them, but its queue may still have their mail.

	wasManager       bool
	postfix, dovecot string // UIDs
}

func (p Places) newTrailReader(ctx context.Context) (*trailReader, error) {
	mynetworks, err := p.postconf(ctx, "-h", "mynetworks")
	if err != nil {
		return nil, err
	}
	postfix, err := host.LookupUser(ctx, "postfix")
	if err != nil {
		return nil, err
	}
	dovecot, err := host.LookupUser(ctx, "mail")
	if err != nil {
		return nil, err
	}
	nodes, _ := atomicfile.ReadText(p.NodeList) // A server that has never been the manager has no such file.
	return &trailReader{
		networks: strings.Fields(mynetworks), nodes: strings.Fields(nodes), wasManager: nodes != "",
		postfix: fmt.Sprint(postfix.UID), dovecot: fmt.Sprint(dovecot.UID),
	}, nil
}

// The Received lines that Postfix and smtp-user.sh write.
var (
	receivedFromUser    = input.Pattern(`^by \S+ \([^()]*, from userid (\d+)\)`)
	receivedFromAccount = input.Pattern(`^from \S+ \([^()]*\).*?\t\(Authenticated sender: (\S+)\)\tby `)
	receivedFromClient  = input.Pattern(`^from \S+ \(\S+ \[(?:IPv6:)?([^\]]*)\]\S*\)`)
	receivedFromAlias   = input.Pattern(`^by \S+ \([^()]*\)\tid `) // local(8) has forwarded it

	receivedInSecondPass = input.Pattern(`^from \S+ \([^()]*\)\tby \S+ \(` + secondPassName + `\)`)
)

// read returns the arrivals of a message, and the Received line that names its submitter. Each arrival adds its lines at
// the top, so the header is the cluster's own down to the first line that is about anybody else. The sender has written
// the rest.
func (r *trailReader) read(file *queueFile) (trail []arrival, received string) {
	if uid := fmt.Sprint(file.uid); file.queue == "maildrop" && uid != r.postfix { // Postfix has added nothing yet.
		return []arrival{{submitter: uid}}, ""
	}
	verdict, vouched, onNode := "", false, false
	for _, field := range file.header {
		name, value, _ := strings.Cut(field, ":")
		value = strings.TrimSpace(value)
		if name == verdictHeader && verdict == "" {
			verdict = value
		}
		if name != "Received" {
			continue
		}
		submitter := submitterIn(value)
		if submitter == r.postfix { // postsuper -r has requeued it.
			continue
		}
		step := arrival{at: receivedAt(value), submitter: submitter, verdict: verdict}
		if submitter == r.dovecot {
			step.submitter = sieveAccount(file, submitter)
		}
		trail = append(trail, step)
		if submitter != "" {
			return trail, value
		}
		if verdict != "" && whose(trail).Owner == "" {
			break
		}
		verdict, vouched = "", vouched || verdict != ""
		// A former manager passes on its queue as a node, so these steps can also follow that hop.
		if receivedFromAlias().MatchString(value) || receivedInSecondPass().MatchString(value) {
			continue
		}
		// A site can connect to another server from the address of its own, so only the manager's clients count.
		client := receivedFromClient().FindStringSubmatch(value)
		if client == nil || onNode {
			break
		}
		local := inNetworks(client[1], r.networks) && !inNetworks(client[1], r.nodes)
		if !local && !inNetworks(client[1], r.nodes) && !vouched && !r.heldByFilter(file) {
			break
		}
		onNode = !local
	}
	return trail, ""
}

// heldByFilter stands in for the verdict in mail that an earlier version has held. Apart from spam, the filter holds only
// the cluster's own mail, so such a message has come from a node, even if that node is gone.
func (r *trailReader) heldByFilter(file *queueFile) bool {
	reason, _ := file.field("X-Iwx-Hold")
	return r.wasManager && file.queue == "hold" && reason != "" && reason != heldSpam
}

// submitterIn returns the UID or the login that a Received line names, or "".
func submitterIn(received string) string {
	if user := receivedFromUser().FindStringSubmatch(received); user != nil {
		return user[1]
	}
	if account := receivedFromAccount().FindStringSubmatch(received); account != nil {
		return account[1]
	}
	return ""
}

// receivedAt returns the time of a Received line, or the zero time.
func receivedAt(received string) time.Time {
	date := received[strings.LastIndexByte(received, ';')+1:]
	at, _ := netmail.ParseDate(strings.TrimSpace(date))
	return at
}

// redirectedFrom returns the account whose filter has redirected a message from Dovecot, or "". A script can add header
// lines of its own, but not directly after Dovecot's first.
func redirectedFrom(file *queueFile) string {
	_, sieve := file.field("X-Sieve")
	account, index := file.field("X-Sieve-Redirected-From")
	if sieve < 0 || index != sieve+1 {
		return ""
	}
	return strings.Trim(account, "<>")
}

// sieveAccount returns the account for which Dovecot has sent a message, or else uid.
func sieveAccount(file *queueFile, uid string) string {
	if account := redirectedFrom(file); account != "" {
		return mail.Base(account)
	}
	if _, sieve := file.field("X-Sieve"); sieve >= 0 && file.sender != "" {
		return mail.Base(file.sender)
	}
	return uid
}

// inNetworks reports whether an address is in one of the entries of mynetworks.
func inNetworks(address string, networks []string) bool {
	return slices.ContainsFunc(networks, func(network string) bool { return inNetwork(address, network) })
}

// inNetwork reports whether an address is in an entry of mynetworks.
func inNetwork(address, network string) bool {
	addr, _ := netip.ParseAddr(address)
	prefix, _ := netip.ParsePrefix(strings.NewReplacer("[", "", "]", "").Replace(network))
	return prefix.Contains(addr)
}
