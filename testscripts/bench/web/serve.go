package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// serve runs a web server that answers with its name, or at /bytes/N with that many bytes, until ctx is done.
func serve(ctx context.Context, name, addr string) error {
	failed := make(chan error, 1)
	zeros := make([]byte, largePage)
	server := &http.Server{Addr: addr, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size, err := strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/bytes/"))
		if err != nil {
			fmt.Fprintln(w, name)
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(size))
		_, _ = w.Write(zeros[:size]) // The client may be gone.
	})}
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}
