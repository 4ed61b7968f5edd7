package webcompare

import (
	"math/rand/v2"
	"strings"
)

// request is a generated request for the files of site-compare.txtar.
type request struct {
	Method, Path, Query string
	Header              string // "Name: value"; the value "current" stands for the ETag of a first response, and \n repeats it
	Size                int    // of the body
	Chunked, Gzip, H2   bool
	Office              bool // it comes from 127.0.0.10 instead of 127.0.0.9
}

const paths = `/ /index.php /echo.php /echo.php/a/b /echo.php/ /echo.php/dav/1/.file /echo.php/ACME.Inc.docx /echo.php/a%20b%25.jpg
	/echo.php/x.php /echo.php/a%2Fb /%65cho.php //echo.php /app/../echo.php /app /app/ /missing.php /status.php /plain /plain/
	/nice/page /nice/.hidden /.missing /nice/ACME.Inc.docx /nice/notes.bak /nice/run.sh /nice/a%23b%3B+c.png /nice/%C3%A4,=@.css
	/style.css /data.json /logo.svg /photo.jpg /photo.jpg/more /a%20b%25.jpg /%C3%A4.css /icons/logo.svg /.well-known/security.txt
	/.env /%2eenv /.git/config /.htaccess /config.php.bak /dir.php/.env /dir.php/db.inc /../style.css /%00
	/about.aspx /rules/denied.txt /rules/style.css /rules/gone /locked/ /locked/missing.bak /rewritten/7
	/rules%2Fdenied.txt /locked%2F`

// generate returns a plain GET for each path, and n random requests.
func generate(seed uint64, n int) (list []request) {
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	for path := range strings.FieldsSeq(paths) {
		list = append(list, request{Method: "GET", Path: path})
	}
	for range n {
		r := request{
			Method: pick("GET", "GET", "GET", "GET", "HEAD", "POST", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND", "MOVE"),
			Path:   pick(strings.Fields(paths)...),
			Query:  pick("", "", "?a=1&b[]=%2F+%26", "?f=/.env", "?x.jpg"),
			Header: pick("", "Authorization: Bearer abc", "Cookie: a=1; b=2", "Destination: /x/.y", "X-Forwarded-For: 192.0.2.1"),
			Gzip:   random.IntN(2) == 0, H2: random.IntN(2) == 0,
		}
		switch r.Method {
		case "GET":
			r.Header = pick(r.Header, "Range: bytes=3-40", "Range: bytes=-5", "Range: bytes=9999999-", "If-None-Match: current", `If-None-Match: "other"`)
			r.Gzip = r.Gzip && !strings.HasPrefix(r.Header, "Range") // as browsers do
		case "POST", "PUT", "PATCH", "PROPFIND":
			r.Size, r.Chunked = []int{1, 100, 20_000}[random.IntN(3)], random.IntN(2) == 0
			if (r.Path == "/" || strings.HasPrefix(r.Path, "/nice/") || r.Path == "/echo.php") && random.IntN(2) == 0 {
				r.Size, r.Header = 1_500_000, pick(r.Header, "Expect: 100-continue")
			}
		}
		list = append(list, r)
	}
	return list
}
