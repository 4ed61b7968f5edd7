package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"iwx/lib/cluster"
	"iwx/lib/sys/host"
)

// gate implements Rules. It admits a node or not, and can delay its reports.
type gate struct {
	carrier
	refusal *cluster.Refusal
	entered atomic.Int32
	release chan struct{}
}

func (g *gate) Authenticate(context.Context, string, *x509.Certificate) error {
	if g.refusal != nil {
		return g.refusal
	}
	return nil
}

func (g *gate) Report(context.Context, string, netip.Addr, *cluster.Report) error {
	g.entered.Add(1)
	<-g.release
	return nil
}

// TestDeletedBody: a deleted node gets the reason before it has sent its report, which the manager
// does not read.
func TestDeletedBody(t *testing.T) {
	g := &gate{refusal: cluster.Refuse(cluster.RefusedDeleted, "", "node web1 was deleted")}
	onLink(t, megabit, g, func(t *testing.T, c *Client) {
		conn, err := c.addresses.dial(t.Context(), "", "")
		must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "POST /v1/report HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n{")
		must(t, err)
		begun := time.Now()
		answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		defer answer.Body.Close()
		var refusal cluster.Refusal
		must(t, json.NewDecoder(answer.Body).Decode(&refusal))
		if took := time.Since(begun); refusal.Reason != cluster.RefusedDeleted || took > time.Second {
			t.Errorf("after %s: %+v", took, refusal)
		}
	})
}

// TestOneBody: the manager reads one report of a node at a time, however many it sends at once, and
// the polls of the node do not wait for them.
func TestOneBody(t *testing.T) {
	g := &gate{}
	onLink(t, megabit, g, func(t *testing.T, c *Client) {
		g.release = make(chan struct{})
		results := make(chan error)
		const reports = 3
		for range reports {
			go func() { results <- c.Report(t.Context(), &cluster.Report{}) }()
		}
		time.Sleep(time.Second)
		if n := g.entered.Load(); n != 1 {
			t.Errorf("%d reports are handled at once", n)
		}
		begun := time.Now()
		_, err := c.Poll(t.Context(), &cluster.PollRequest{})
		if took := time.Since(begun); err != nil || took > time.Second {
			t.Errorf("a poll takes %s: %v", took, err)
		}
		for range reports {
			g.release <- struct{}{}
			must(t, <-results)
		}
	})
}

// TestSlowBackup: a node cannot hold a transfer for hours by reading it slowly.
func TestSlowBackup(t *testing.T) {
	const size, rate = 8 << 20, 4000 // bytes, and bytes a second: twice the required rate
	r := &carrier{file: filepath.Join(t.TempDir(), "backup")}
	must(t, os.WriteFile(r.file, make([]byte, size), 0o600))
	onLink(t, rate, r, func(t *testing.T, c *Client) {
		begun := time.Now()
		var got bytes.Buffer
		err := c.Backup(t.Context(), "backup", &got)
		if took, most := time.Since(begun), transferWait+size/transferRate*time.Second+progressWait; err == nil || took > most {
			t.Errorf("%d bytes in %s: %v", got.Len(), took, err)
		}
	})
}

// TestShape: a short body that would need much memory when it is decoded is refused before that.
func TestShape(t *testing.T) {
	list := func(n int) string { return `{"attempts":[{}` + strings.Repeat(`,{}`, n-1) + `]}` }
	for _, tt := range []struct{ name, body, want string }{
		{"text", `{"a":"[[[[[[[[[[[[[[[[[[[[[,,,\"[","b":[1,2]}`, ""},
		{"longest list", list(maxList), ""},
		{"longer list", list(maxList + 1), "it contains a list with more than 8192 elements"},
		{"fields", `{"a":1` + strings.Repeat(`,"a":1`, maxList) + `}`, "it contains a list with more than 8192 elements"},
		{"depth", strings.Repeat("[", maxDepth+1), "it is nested more than 16 levels deep"},
		{"Latin-1", "{\"word\":\"\xe9\"}", "it is not UTF-8"},
		{"not JSON", `]},,"`, ""},
	} {
		text := ""
		if err := checkShape([]byte(tt.body), maxList); err != nil {
			text = err.Error()
		}
		if text != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, text, tt.want)
		}
	}
}

// TestRefusedBody: such a body does not reach the rules, and the refusal is logged.
func TestRefusedBody(t *testing.T) {
	r := &logging{}
	onLink(t, megabit, r, func(t *testing.T, c *Client) {
		err := c.call(t.Context(), callWait, http.MethodPost, cluster.PathReport, map[string]any{"attempts": make([]struct{}, 5e5)}, nil)
		const want = "cannot read the request: it contains a list with more than 8192 elements"
		var refusal *cluster.Refusal
		if !errors.As(err, &refusal) || refusal.Message != want {
			t.Errorf("got %v", err)
		}
		if got := fmt.Sprint(r.why); got != want {
			t.Errorf("logged: %s", got)
		}
	})
}

type logging struct {
	carrier
	why error
}

func (l *logging) Refused(_ string, why error) { l.why = why }

// TestManyAccounts: a server with all accounts that there can be can join.
func TestManyAccounts(t *testing.T) {
	var req cluster.JoinRequest
	for uid := uint32(host.FirstUID); uid <= host.LastUID; uid++ {
		req.Facts.Users = append(req.Facts.Users, host.User{Name: fmt.Sprintf("a-rather-long-name-of-a-user-%d", uid), UID: uid, GID: uid})
	}
	body, err := json.Marshal(&req)
	must(t, err)
	if int64(len(body)) > maxBody(cluster.PathJoin) {
		t.Errorf("the request has %d bytes", len(body))
	}
	must(t, parse(body, &cluster.JoinRequest{}))
}
