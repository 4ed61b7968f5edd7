package health

import "slices"

// Each conversation with a mail server leaves one or two lines in its log. So the ports of one program take turns while
// they work: the program gets one full probe in each interval, and if that is late or fails, its other ports get theirs at
// once. A port that closes, or stops accepting connections, is noticed without a conversation.

// Program returns a name for the mail server behind a check, for Target.Program. It is "" for other services, and for a
// check whose interval the administrator has changed.
func (c Check) Program() string {
	c = c.WithDefaults()
	if c.Level == Connect || c.Interval != Defaults(c.Kind).Interval {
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

// takesTurns reports whether the target may leave some of its full probes to the other ports of its program.
func (w *watchedTarget) takesTurns() bool {
	return w.verdict.Works() && w.verdict.Fails == 0 && !w.isSpare()
}

// isFullProbe reports whether the probe with this number is a full one, if there are perInterval probes in each interval.
func (w *watchedTarget) isFullProbe(number, perInterval int) bool {
	ports := slices.DeleteFunc(slices.Clone(w.ports), func(port *watchedTarget) bool { return !port.takesTurns() })
	place := slices.Index(ports, w)
	if place < 0 {
		return number%perInterval == w.turn%perInterval
	}
	firstTurn := ports[0].turn % perInterval
	return number%(perInterval*len(ports)) == firstTurn+place*perInterval
}

// doubtOtherPorts has the ports probed that rely on this one's probe.
func (w *watchedTarget) doubtOtherPorts() {
	for _, port := range w.ports {
		if port != w && port.takesTurns() {
			port.probeSoon()
		}
	}
}
