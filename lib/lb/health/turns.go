package health

import (
	"slices"
	"time"
)

// Each conversation with a mail server leaves one or two lines in its log. So the ports of one program take turns while
// they work: together they get the full probes of one target. If a probe fails, or a full one is late, the other ports get
// a full probe at once. Each port keeps its connect probes, which leave no line, and the server's pulse reports a port that
// stops accepting connections.

// Program returns a name for the mail server behind a check, for Target.Program. It is "" for other services, and for a
// check whose interval the administrator has changed, or whose first failure counts.
func (c Check) Program() string {
	c = c.WithDefaults()
	if c.Level == Connect || c.Fall == 1 || c.Interval != Defaults(c.Kind).Interval {
		return ""
	}
	switch c.Kind {
	case SMTP, Submission, SMTPS:
		return "smtp"
	case POP3, POP3S, IMAP, IMAPS:
		return "mailboxes"
	}
	return ""
}

// takesTurns reports whether the target may leave some of its full probes to the other ports of its program. It
// first has to learn how long its answers take, or a stall would not shorten its timeout.
func (w *watchedTarget) takesTurns() bool {
	return w.verdict.State == Up && w.verdict.Fails == 0 && w.latency.answers >= enoughAsks
}

// nextTurn returns the time of the target's next regular probe, and whether that is a full one. Ports that take
// turns share the schedule of the first of them.
func (w *watchedTarget) nextTurn(now time.Time, interval time.Duration) (at time.Time, isFull bool) {
	ports := slices.DeleteFunc(slices.Clone(w.ports), func(port *watchedTarget) bool { return !port.takesTurns() })
	if !slices.Contains(ports, w) {
		ports = []*watchedTarget{w}
	}
	perInterval := int((interval + connectInterval - 1) / connectInterval)
	step := interval / time.Duration(perInterval)
	at, number := ports[0].tick(now, step)
	if number%perInterval != ports[0].turn%perInterval {
		return at, false
	}
	turn := number / perInterval
	return at, ports[turn%len(ports)] == w
}

// wakeOtherPorts has them work out their turns again, after this port has left or joined them.
func (w *watchedTarget) wakeOtherPorts() {
	for _, port := range w.ports {
		port.wake.Set()
	}
}

// doubtOtherPorts has the ports probed that rely on this one's probe.
func (w *watchedTarget) doubtOtherPorts() {
	for _, port := range w.ports {
		if port != w && port.takesTurns() {
			port.probeSoon()
		}
	}
}
