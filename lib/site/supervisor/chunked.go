package supervisor

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"iwx/lib/site/unit"
	"iwx/lib/sys/human"
	"iwx/lib/sys/panics"
	"iwx/lib/sys/sockets"
)

// PHP reads no request body without a length. Apache can buffer a chunked body to find that, but applies no limit to
// proxied requests, so any visitor could fill the disk. It sends such requests to this daemon instead.

// Record types, from section 8 of the FastCGI specification.
const (
	fcgiEndRequest = 3
	fcgiParams     = 4
	fcgiStdin      = 5
	fcgiStdout     = 6
)

const (
	maxUploads  = 20      // chunked requests of a site at a time
	diskReserve = 1 << 30 // bytes that uploads leave free, or a tenth of a smaller disk
)

// record returns a FastCGI record of up to 255 bytes. Apache and nginx both use the request ID 1.
func record(kind byte, content string) []byte {
	return append([]byte{1, kind, 0, 1, 0, byte(len(content)), 0, 0}, content...)
}

func fastCGIResponse(text string) []byte {
	return slices.Concat(record(fcgiStdout, text), record(fcgiStdout, ""), record(fcgiEndRequest, string(make([]byte, 8))))
}

// listenChunked serves the socket for the chunked requests of a PHP service, until closeSocket.
func (s *Supervisor) listenChunked(svc *service, inherited map[string]*os.File) error {
	if svc.PHP == "" {
		return nil
	}
	php := s.SiteSocket(svc.Name)
	socket, err := reuseOrBind(php+unit.ChunkedSuffix, svc.access(), inherited)
	if err != nil {
		return err
	}
	defer socket.Close()
	listener, err := net.FileListener(socket)
	if err != nil {
		return err
	}
	svc.chunked = listener
	go panics.Catch(func() error {
		places := make(chan struct{}, maxUploads)
		for conn := range sockets.Accepted(context.Background(), listener) {
			var site *unit.Site
			s.locked("receive an upload", func() { site = svc.site })
			select {
			case places <- struct{}{}:
				go panics.Catch(func() error {
					defer func() { <-places }()
					defer conn.Close()
					return s.forwardChunked(conn, site, php)
				})
			default:
				conn.Close() // Apache answers 503
				s.locked("refuse an upload", func() { s.countRefusals(site.Domain, 1) })
			}
		}
		return nil
	})
	return nil
}

var errTooLarge = errors.New("the request body is too large")

// forwardChunked receives a whole FastCGI request, and passes it to the socket php with its length.
func (s *Supervisor) forwardChunked(client net.Conn, site *unit.Site, php string) error {
	var head []byte
	body, err := os.CreateTemp(s.SiteCache, "upload")
	if err == nil {
		defer body.Close()
		_ = os.Remove(body.Name()) // otherwise PruneCaches does
		head, err = spool(bufio.NewReader(client), body, site.MaxBody)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil // the visitor has left
	}
	if err != nil {
		status, text := "507 Insufficient Storage", "The server cannot store this upload."
		if errors.Is(err, errTooLarge) {
			status, text = "413 Content Too Large", "This site accepts uploads of up to "+human.Size(site.MaxBody)+"."
		} else {
			s.note(unit.Failing, site.Domain, "an upload could not be stored: "+err.Error())
		}
		_, _ = client.Write(fastCGIResponse("Status: " + status + "\r\nContent-Type: text/plain\r\n\r\n" + text + "\n"))
		_, err = io.CopyN(io.Discard, client, 16<<20) // Apache keeps sending until it has read the response
		return err
	}
	server, err := net.Dial("unix", php)
	if err != nil {
		return err
	}
	defer server.Close()
	go panics.Catch(func() error {
		defer server.Close() // when the web server gives up
		_, err := io.Copy(io.Discard, client)
		return err
	})
	go panics.Catch(func() error {
		_, err := io.Copy(server, io.MultiReader(bytes.NewReader(head), io.NewSectionReader(body, 0, math.MaxInt64)))
		return err
	})
	_, err = io.Copy(client, server)
	return err
}

// spool reads a FastCGI request with a body of up to limit bytes. It writes the records of the body to a file, and
// returns the others, with CONTENT_LENGTH added. The client may be the site's own process.
func spool(client io.Reader, body *os.File, limit int64) (head []byte, err error) {
	const headerSize, maxHead, checkEvery = 8, 1 << 20, 1 << 20
	const maxExcess = 64 << 20 // is read and dropped, because some clients miss a response that comes while they send
	buffer := make([]byte, headerSize+math.MaxUint16+math.MaxUint8)
	for length, stored, checked := int64(0), int64(0), int64(0); ; {
		if _, err := io.ReadFull(client, buffer[:headerSize]); err != nil {
			return nil, err
		}
		kind, size := buffer[1], int64(binary.BigEndian.Uint16(buffer[4:]))
		whole := buffer[:headerSize+size+int64(buffer[6])]
		if _, err := io.ReadFull(client, whole[headerSize:]); err != nil {
			return nil, err
		}
		if kind == fcgiStdin {
			length, stored = length+size, stored+int64(len(whole))
			if length <= limit {
				_, err = body.Write(whole)
			}
		} else if size > 0 { // the empty record that ends the parameters comes below
			head = append(head, whole...)
		}
		switch {
		case err != nil:
			return nil, err
		case length > limit && size == 0 || stored > 2*limit+maxExcess || len(head) > maxHead:
			return nil, errTooLarge
		case kind == fcgiStdin && size == 0:
			name, value := "CONTENT_LENGTH", strconv.FormatInt(length, 10)
			return slices.Concat(head, record(fcgiParams, fmt.Sprintf("%c%c%s%s", len(name), len(value), name, value)), record(fcgiParams, "")), nil
		case stored-checked > checkEvery:
			var disk unix.Statfs_t
			if checked = stored; unix.Fstatfs(int(body.Fd()), &disk) == nil && disk.Bavail < min(diskReserve/uint64(disk.Bsize), disk.Blocks/10) {
				return nil, fmt.Errorf("the disk of %s is almost full", filepath.Dir(body.Name()))
			}
		}
	}
}
