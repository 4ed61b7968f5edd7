package cluster

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/crypto/nacl/box"

	"iwx/lib/site/weblog"
	"iwx/lib/sys/wait"
)

// LogRequest orders a node to report lines of the logs of a site, or of its mail server. The node encrypts them, so that
// neither iwx-api nor the state has them in clear text. Orders.Logs is a list of requests, in JSON. It is only used
// if the manager or the node is of version 0.1, which has no channels.
type LogRequest struct {
	weblog.Request
	ID     string    `json:"id"`               // of the LogReport
	Until  int64     `json:"until"`            // when nobody waits any more, in unix milliseconds by the manager's clock
	Follow bool      `json:"follow,omitempty"` // report only when there are lines
	Key    *[32]byte `json:"key"`              // public, for the lines
}

// LogReport is a node's answer to a LogRequest.
type LogReport struct {
	ID     string `json:"id"`
	Sealed []byte `json:"sealed"` // a LogPage, for LogRequest.Key
}

// The limits of the reports in one status.
const (
	MaxLogs   = 2         // requests at a time
	maxSealed = 128 << 10 // bytes of all; a page has 50 KB at most
)

// OrderLasts is the longest time for which a tool asks for logs or a path test at once, so that the order ends soon
// after a tool that is killed. The manager withdraws it then: a node, whose clock may differ, does not look at its end.
const OrderLasts = time.Minute

// OpenLogRequests returns the requests in Orders.Logs that are not over, on the manager. Nobody waits for unreadable ones.
func OpenLogRequests(text string, now time.Time) []LogRequest {
	list, _ := ParseLogRequests(text)
	return slices.DeleteFunc(list, func(r LogRequest) bool { return wait.Left(TimeFromMillis(r.Until), OrderLasts, now) == 0 })
}

// ParseLogRequests reads Orders.Logs.
func ParseLogRequests(text string) (list []LogRequest, err error) {
	if text == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		return nil, fmt.Errorf("requests for logs: %w", err)
	}
	return slices.DeleteFunc(list, func(r LogRequest) bool { return r.Key == nil }), nil
}

// FormatLogRequests returns the requests as Orders.Logs, "" for none.
func FormatLogRequests(list []LogRequest) string {
	if len(list) == 0 {
		return ""
	}
	text, _ := json.Marshal(list) // numbers and texts
	return string(text)
}

// Seal encrypts the answer to the request.
func (r *LogRequest) Seal(page LogPage) (LogReport, error) {
	text, err := json.Marshal(page)
	if err != nil {
		return LogReport{}, err
	}
	sealed, err := box.SealAnonymous(nil, text, r.Key, rand.Reader)
	return LogReport{ID: r.ID, Sealed: sealed}, err
}

// Open decrypts the answer to a request with this key pair.
func (r *LogReport) Open(public, private *[32]byte) (page LogPage, err error) {
	text, ok := box.OpenAnonymous(nil, r.Sealed, public, private)
	if !ok {
		return page, errors.New("it is not encrypted for this request")
	}
	return page, json.Unmarshal(text, &page)
}

// trimForV01 leaves out the orders that the node's version does not follow, and those that have expired.
func (o *Orders) trimForV01(req *PollRequest, now time.Time) {
	if !req.SiteChecks {
		o.SiteCheck = 0
	}
	if !req.Stops {
		o.StopSeq, o.StopBy = 0, ""
	}
	if !req.Rekeys {
		o.Rekey = ""
	}
	if t, err := ParsePathTest(o.PathTest); err != nil || !req.PathTests || wait.Left(t.Until, OrderLasts, now) == 0 {
		o.PathTest = ""
	}
	logs := OpenLogRequests(o.Logs, now)
	if !req.Logs {
		logs = nil
	}
	o.Logs = FormatLogRequests(logs)
}

// answersOfV01 checks the answers that a node of version 0.1 sends in its status.
func (b *bounds) answersOfV01(s *Status) {
	if s.PathTest != nil {
		b.pathTest(s.PathTest)
	}
	b.length("reports of logs", len(s.Logs), MaxLogs)
	sealed := 0
	for i := range s.Logs {
		b.names("report of logs", s.Logs[i].ID)
		sealed += len(s.Logs[i].Sealed)
	}
	b.length("bytes of logs", sealed, maxSealed)
}
