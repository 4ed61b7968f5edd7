package sandbox

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestFrontPage(t *testing.T) {
	for _, c := range []struct {
		name   string
		answer http.HandlerFunc
		want   int // 0 for an error
	}{
		{"it checks the host", func(w http.ResponseWriter, r *http.Request) {
			if r.Host != "app.example" {
				w.WriteHeader(http.StatusBadRequest)
			}
		}, 200},
		{"it fails behind a redirect to HTTPS", func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Forwarded-Proto") != "https" {
				http.Redirect(w, r, "https://app.example/", http.StatusMovedPermanently)
				return
			}
			w.WriteHeader(http.StatusInternalServerError)
		}, 500},
		{"it redirects elsewhere", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "https://login.example/", http.StatusFound)
		}, 302},
		{"it fails behind a redirect to an alias", func(w http.ResponseWriter, r *http.Request) {
			if r.Host == "app.example" {
				http.Redirect(w, r, "http://www.app.example/login", http.StatusFound)
				return
			}
			w.WriteHeader(http.StatusBadRequest)
		}, 400},
		{"it redirects in a loop", func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/", http.StatusFound) }, 302},
		{"it streams for ever", func(w http.ResponseWriter, r *http.Request) {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}, 200},
		{"it hangs up", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, 0},
	} {
		application := httptest.NewServer(c.answer)
		answer, err := FrontPage(t.Context(), application.Listener.Addr().(*net.TCPAddr).Port, []string{"app.example", "www.app.example"})
		if answer.Status != c.want || (err != nil) != (c.want == 0) {
			t.Errorf("%s: got %d and %v, want %d", c.name, answer.Status, err, c.want)
		}
		application.Close()
	}
}
