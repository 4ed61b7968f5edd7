package mailimport

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/emersion/go-imap/v2/imapclient"
)

// TestScanCountsUnlistedMessages uses a server that lists only one of its messages, and reports success.
func TestScanCountsUnlistedMessages(t *testing.T) {
	for _, tt := range []struct {
		name          string
		before, after int
		unlisted      int
	}{{"withheld", 3, 3, 2}, {"deleted meanwhile", 3, 1, 0}, {"delivered meanwhile", 1, 2, 0}} {
		client, server := net.Pipe()
		go func() {
			fmt.Fprint(server, "* PREAUTH [CAPABILITY IMAP4rev1] ready\r\n")
			exists := tt.before
			for lines := bufio.NewScanner(server); lines.Scan(); {
				tag, command, _ := strings.Cut(lines.Text(), " ")
				reply := fmt.Sprintf("* %d EXISTS\r\n", exists)
				if strings.HasPrefix(command, "UID FETCH") {
					reply, exists = "* 1 FETCH (UID 1 RFC822.SIZE 9 BODY[HEADER.FIELDS (TO)] \"To: ann\")\r\n", tt.after
				}
				fmt.Fprint(server, reply+tag+" OK done\r\n")
			}
		}()
		s, f := &session{Client: imapclient.New(client, nil)}, &folder{name: "INBOX"}
		if err := s.scan(f); err != nil || len(f.messages) != 1 || f.unlisted != tt.unlisted {
			t.Errorf("%s: %d messages, %d unlisted, %v", tt.name, len(f.messages), f.unlisted, err)
		}
		s.Close()
	}
}
