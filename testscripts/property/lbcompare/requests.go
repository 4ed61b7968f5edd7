package lbcompare

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/websocket"
)

// request is one run of a client.
type request struct {
	url    string
	host   string   // the virtual host that must answer directly; "" if the web servers differ in that
	status string   // of that answer; "" likewise
	curl   []string // further arguments
}

func (r request) String() string { return fmt.Sprintf("%s %.100q", r.url, r.curl) }

// requests returns the requests of a comparison.
func requests() (list []request) {
	browser := []string{"--compressed", "-A", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
		"-H", "Accept-Language: en-US,en;q=0.5", "-H", "Sec-Fetch-Mode: navigate", "-H", "Upgrade-Insecure-Requests: 1"}
	for _, scheme := range []string{"http", "https"} {
		add := func(target, host, status string, curl ...string) {
			list = append(list, request{scheme + "://" + target, host, status, curl})
		}
		// Names, and the default server.
		add("shop.example/", "shop", "200", browser...)
		add("SHOP.example./", "shop", "200")
		add("unknown.example/", "default", "200")
		add("192.0.2.1/", "default", "200") // A client sends no address in its TLS handshake.
		add("192.0.2.1/", "default", "200", "--http1.0", "--no-alpn", "-H", "Host:")

		// Files.
		add("shop.example/dir?a=1", "shop", "301")
		add("shop.example/", "shop", "200", "--request-target", "/?q=café") // raw UTF-8
		add("shop.example/missing", "shop", "404")
		add("shop.example/caf%C3%A9%20+/", "shop", "200")
		add("shop.example//dir/../dir/", "shop", "200", "--path-as-is")
		add("shop.example/", "shop", "200", "--head")
		add("shop.example/", "shop", "200", "--http1.0", "--no-alpn")
		add("shop.example/large.txt", "shop", "200", browser...)
		add("shop.example/large.txt", "shop", "206", "--range", "1000-1999")
		add("shop.example/", "shop", "304", "-H", "If-None-Match: *")

		// Rules by address, also for a client behind a proxy of its own.
		add("shop.example/cluster/", "shop", "403")
		add("shop.example/office/", "shop", "200")
		add("shop.example/banned/", "shop", "403")
		add("shop.example/banned/", "shop", "403", "-H", "X-Forwarded-For: 198.51.100.7", "-H", "X-Real-IP: 198.51.100.7")
		add("both.example/", "both", "200")
		add("both.example/cluster/", "both", "403")

		// A reverse proxy.
		add("app.example/a%2Fb/?q=%26&r=a+b", "app", "", browser...)
		add("app.example/", "app", "200", "-H", "X-Forwarded-For: 198.51.100.7", "-H", "X-Forwarded-Proto: gopher")
		add("app.example/", "app", "200", "-H", "api_key: 1", "-u", "ann:secret")
		add("app.example/", "app", "200", "-b", "session="+strings.Repeat("c", 7000))
		add("app.example/login", "app", "303", "-d", "user=ann")
		add("app.example/error", "app", "503")
		add("app.example/file", "app", "200", "--data-binary", "@-")
		add("app.example/file", "app", "200", "--upload-file", "-") // in chunks, after 100 Continue
		add("app.example/file", "app", "200", "-X", "PROPFIND", "-H", "Depth: 1")
		add("app.example/", "app", "200", "-X", "OPTIONS", "-H", "Origin: https://shop.example")
	}
	return append(list,
		request{url: "http://www.blog.example/a%20b?c=%26", host: "blog", status: "301"},
		request{url: "https://www.blog.example/", host: "blog", status: "200"},
		request{url: "https://blog.example/dir", host: "blog", status: "301"},
		request{url: "http://unknown.example/drop"},
		request{url: "ws://app.example/socket"},
		request{url: "wss://app.example/socket"},
	)
}

// answer has a line for the status, for each header, and for each line of a short body.
type answer []string

// noAnswer is the answer of a server that closes the connection.
const noAnswer = "the connection was closed"

// limit is the time for one request.
const limit = 2 * time.Minute

// send sends the request from the address client to the address server.
func (r request) send(client, server string) (answer, error) {
	if strings.HasPrefix(r.url, "ws") {
		return r.converse(client, server)
	}
	args := []string{"-sSki", "--noproxy", "*", "--max-time", fmt.Sprint(limit.Seconds()), "--interface", client, "--connect-to", "::" + server + ":"}
	curl := exec.Command("curl", slices.Concat(args, r.curl, []string{r.url})...)
	var stderr bytes.Buffer
	curl.Stdin, curl.Stderr = strings.NewReader(strings.Repeat("An upload. ", 200_000)), &stderr
	output, err := curl.Output()
	const emptyReply = 52 // curl(1)
	if err != nil && curl.ProcessState != nil && curl.ProcessState.ExitCode() == emptyReply {
		return answer{noAnswer}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", server, err, &stderr)
	}
	return parseAnswer(string(output)), nil
}

// parseAnswer reads the output of curl -i.
func parseAnswer(output string) (a answer) {
	head, body, _ := strings.Cut(output, "\r\n\r\n")
	for strings.Contains(head, " 100 Continue") {
		head, body, _ = strings.Cut(body, "\r\n\r\n")
	}
	lines := strings.Split(head, "\r\n")
	version, rest, _ := strings.Cut(lines[0], " ")
	status, _, _ := strings.Cut(rest, " ")
	a = answer{"version " + version, "status " + status}
	for _, line := range lines[1:] {
		name, value, _ := strings.Cut(line, ":")
		a = append(a, "header "+strings.ToLower(name)+":"+value)
	}
	if len(body) > 64<<10 {
		return append(a, fmt.Sprintf("body of %d bytes, %x", len(body), sha256.Sum256([]byte(body))))
	}
	return append(a, strings.Split(body, "\n")...)
}

// converse opens a WebSocket, and returns the replies to two messages.
func (r request) converse(client, server string) (a answer, err error) {
	config, err := websocket.NewConfig(r.url, "https://app.example")
	if err != nil {
		return nil, err
	}
	conn, err := dial(client, server, config.Location)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return nil, err
	}
	socket, err := websocket.NewClient(config, conn)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", server, err)
	}
	for _, message := range []string{"first", "second"} {
		if err := websocket.Message.Send(socket, message); err != nil {
			return nil, err
		}
		var reply string
		if err := websocket.Message.Receive(socket, &reply); err != nil {
			return nil, err
		}
		a = append(a, strings.Split(reply, "\n")...)
	}
	return a, nil
}

// dial opens the connection for a WebSocket.
func dial(client, server string, target *url.URL) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: limit, LocalAddr: &net.TCPAddr{IP: net.ParseIP(client)}}
	if target.Scheme == "ws" {
		return dialer.Dial("tcp", net.JoinHostPort(server, "80"))
	}
	config := &tls.Config{ServerName: target.Host, InsecureSkipVerify: true} // The certificate is the test's own.
	return tls.DialWithDialer(dialer, "tcp", net.JoinHostPort(server, "443"), config)
}

// check fails unless an answer is the expected one.
func (r request) check(a answer, client string) error {
	scheme, _, _ := strings.Cut(r.url, ":")
	var want []string
	if r.host != "" {
		port := 80
		if scheme == "https" {
			port = 443
		}
		want = append(want, fmt.Sprintf("header x-seen: %s %s %s %d", r.host, client, scheme, port))
	}
	if r.status != "" {
		want = append(want, "status "+r.status)
	}
	if strings.HasPrefix(scheme, "ws") {
		want = append(want, "second", "received x-real-ip: "+client)
	}
	var missing []error
	for _, line := range want {
		if !slices.Contains(a, line) {
			missing = append(missing, fmt.Errorf("the answer lacks %q", line))
		}
	}
	return errors.Join(missing...)
}
