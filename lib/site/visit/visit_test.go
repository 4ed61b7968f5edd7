package visit

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func serve(w http.ResponseWriter, r *http.Request) {
	_, noCookie := r.Cookie("seen")
	switch {
	case r.URL.Path == "/to":
		http.Redirect(w, r, r.URL.Query().Get("url"), http.StatusFound)
	case r.URL.Path == "/loop":
		http.Redirect(w, r, "/loop", http.StatusFound)
	case r.URL.Path == "/cookie" && noCookie != nil:
		http.SetCookie(w, &http.Cookie{Name: "seen", Value: "1"})
		http.Redirect(w, r, "/cookie", http.StatusFound)
	case r.URL.Path == "/secure" && r.TLS == nil && r.Header.Get("X-Forwarded-Proto") != "https":
		http.Redirect(w, r, "https://"+r.Host+"/secure", http.StatusFound)
	case r.URL.Path == "/broken":
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func TestFollow(t *testing.T) {
	plain, encrypted := httptest.NewServer(http.HandlerFunc(serve)), httptest.NewTLSServer(http.HandlerFunc(serve))
	defer plain.Close()
	defer encrypted.Close()
	for _, proxied := range []bool{false, true} {
		v := Visitor{Names: []string{"a.example", "*.b.example"}, Proxied: proxied}
		v.Dial = func(_ context.Context, secure bool) (net.Conn, error) {
			if secure && !proxied {
				return net.Dial("tcp", encrypted.Listener.Addr().String())
			}
			return net.Dial("tcp", plain.Listener.Addr().String())
		}
		for _, c := range []struct {
			path, last string
			status     int
			err        error
		}{
			{"/", "http://a.example/", 200, nil},
			{"/to?url=/broken", "http://a.example/broken", 500, nil},
			{"/to?url=http://WWW.b.example/", "http://WWW.b.example/", 200, nil},
			{"/secure", "https://a.example/secure", 200, nil},
			{"/cookie", "http://a.example/cookie", 200, nil},
			{"/loop", "http://a.example/loop", 302, ErrLoop},
			{"/to?url=http://other.example/", "http://a.example/to?url=http://other.example/", 302, nil},
			{"/to?url=http://a.example:81/", "http://a.example/to?url=http://a.example:81/", 302, nil},
			{"/to?url=ftp://a.example/", "http://a.example/to?url=ftp://a.example/", 302, nil},
		} {
			address, _ := url.Parse("http://a.example" + c.path)
			answer, err := v.Follow(t.Context(), address)
			if answer.URL.String() != c.last || answer.Status != c.status || !errors.Is(err, c.err) {
				t.Errorf("%s, proxied %t: got %d from %s, error %v", c.path, proxied, answer.Status, answer.URL, err)
			}
		}
	}
}

func TestFollowEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer server.Close()
	v := Visitor{Dial: func(context.Context, bool) (net.Conn, error) { return net.Dial("tcp", server.Listener.Addr().String()) }}
	_, err := v.Follow(ctx, &url.URL{Scheme: "http", Host: "a.example", Path: "/"})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
