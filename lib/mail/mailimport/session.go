package mailimport

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"

	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// Limits on what is held in memory, in bytes.
const (
	maxMessage = 256 << 20
	maxHeader  = 1 << 20 // of the fields that make a key
)

// session is an authenticated IMAP connection.
type session struct {
	*imapclient.Client
	end func() (log string) // closes the connection; can be repeated
}

func (s *session) close() { s.end() }

// explain ends the session, and returns the reason for an error. A local Dovecot has it in its log only.
func (s *session) explain(err error) string {
	for line := range strings.Lines(s.end()) {
		for _, level := range []string{"Fatal: ", "Error: "} {
			if _, text, found := strings.Cut(strings.TrimSpace(line), level); found {
				return text
			}
		}
	}
	return reason(err)
}

// timing matches what Dovecot appends to its answers.
var timing = input.Pattern(` \([0-9. +]+ secs\)\.$`)

// reason returns the text of an error without the terms of the protocol.
func reason(err error) string {
	if refusal, is := errors.AsType[*imap.Error](err); is {
		return timing().ReplaceAllString(refusal.Text, "")
	}
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return "the connection was closed"
	}
	return fault.Message(err)
}

// isRefusal reports whether the server has refused a command, and the session can continue.
func isRefusal(err error) bool {
	refusal, is := errors.AsType[*imap.Error](err)
	return is && refusal.Type != imap.StatusResponseTypeBye
}

func hasCode(err error, code imap.ResponseCode) bool {
	refusal, is := errors.AsType[*imap.Error](err)
	return is && refusal.Code == code
}

// folders lists the user's own folders, the virtual ones last, and the names of other users' folders.
func (s *session) folders() (own []*folder, shared []string, err error) {
	spaces := &imap.NamespaceData{}
	if s.Caps().Has(imap.CapNamespace) {
		if spaces, err = s.Namespace().Wait(); err != nil {
			return nil, nil, err
		}
	}
	prefix := ""
	if len(spaces.Personal) > 0 {
		prefix = spaces.Personal[0].Prefix
	}
	list, err := s.List("", "*", nil).Collect()
	var virtual []*folder
	for _, entry := range list {
		has := func(attrs ...imap.MailboxAttr) bool {
			return slices.ContainsFunc(entry.Attrs, func(a imap.MailboxAttr) bool { return slices.Contains(attrs, a) })
		}
		isShared := slices.ContainsFunc(slices.Concat(spaces.Other, spaces.Shared), func(space imap.NamespaceDescriptor) bool {
			return space.Prefix != "" && strings.HasPrefix(entry.Mailbox, space.Prefix)
		})
		switch {
		case has(imap.MailboxAttrNoSelect, imap.MailboxAttrNonExistent):
		case isShared:
			shared = append(shared, entry.Mailbox)
		case has(imap.MailboxAttrAll, imap.MailboxAttrFlagged, imap.MailboxAttrImportant):
			virtual = append(virtual, &folder{name: entry.Mailbox, target: "Archive", virtual: true})
		default:
			own = append(own, &folder{name: entry.Mailbox, target: targetName(entry, prefix)})
		}
	}
	return append(own, virtual...), shared, err
}

// targetName returns the name in the account for a folder of the source. The account's hierarchy separator is a
// dot, and its names are those of directories.
func targetName(entry *imap.ListData, prefix string) string {
	for _, attr := range entry.Attrs {
		if slices.Contains([]imap.MailboxAttr{imap.MailboxAttrSent, imap.MailboxAttrDrafts, imap.MailboxAttrJunk, imap.MailboxAttrTrash}, attr) {
			return string(attr[1:])
		}
	}
	parts := []string{strings.TrimPrefix(entry.Mailbox, prefix)}
	if entry.Delim != 0 {
		parts = strings.FieldsFunc(parts[0], func(r rune) bool { return r == entry.Delim })
	}
	for i, part := range parts {
		parts[i] = strings.Map(func(r rune) rune {
			if r == '.' || r == '/' || unicode.IsControl(r) {
				return '_'
			}
			return r
		}, part)
	}
	if len(parts) == 0 || strings.EqualFold(parts[0], "INBOX") {
		parts = append([]string{"INBOX"}, parts[min(1, len(parts)):]...)
	}
	name := strings.Join(parts, ".")
	if rest, found := strings.CutPrefix(name, "~"); found {
		return "_" + rest
	}
	return name
}

// examine selects a folder read-only, so that nothing changes on the source.
func (s *session) examine(f *folder) (*imap.SelectData, error) {
	return s.Select(f.name, &imap.SelectOptions{ReadOnly: true}).Wait()
}

// scan fills in a folder's messages.
func (s *session) scan(f *folder) error {
	status, err := s.examine(f)
	if err != nil || status.NumMessages == 0 {
		return err
	}
	f.validity = status.UIDValidity
	fields := &imap.FetchItemBodySection{Peek: true, Specifier: imap.PartSpecifierHeader, HeaderFields: []string{"Message-ID", "Date", "From", "To", "Subject", "Received"}}
	options := &imap.FetchOptions{UID: true, Flags: true, InternalDate: true, RFC822Size: true, BodySection: []*imap.FetchItemBodySection{fields}}
	listed := 0
	err = s.fetch(imap.UIDSet{{Start: 1}}, options, maxHeader, func(m message, header []byte) bool {
		if listed++; m.size > 0 || len(bytes.TrimSpace(header)) > 0 { // an empty file is not a message
			m.key = makeKey(header, m.size)
			f.messages = append(f.messages, m)
		}
		return true
	})
	if before := status.NumMessages; err == nil && listed < int(before) {
		if status, err = s.examine(f); err == nil { // Another client may have deleted some.
			f.unlisted = max(0, int(min(before, status.NumMessages))-listed)
		}
	}
	return err
}

// makeKey returns the key of a message with these header fields. Servers differ in their order and white space.
// Received fields make a message unique. Sent mail and drafts have none, so their size counts too; it does not
// otherwise, since some servers only estimate it.
func makeKey(header []byte, size int64) key {
	var fields []string
	received := false
	for line := range strings.Lines(strings.NewReplacer("\n ", "", "\n\t", "").Replace(string(header))) {
		if name, value, found := strings.Cut(strings.Join(strings.Fields(line), ""), ":"); found {
			fields = append(fields, strings.ToLower(name)+":"+value)
			received = received || strings.EqualFold(name, "Received")
		}
	}
	if !received {
		fields = append(fields, fmt.Sprint(size))
	}
	slices.Sort(fields)
	sum := sha256.Sum256([]byte(strings.Join(fields, "\n")))
	return key(sum[:])
}

// read calls each with the text of these messages of a folder, until it returns false. It leaves out those that are
// too large, or that the server does not send whole.
func (s *session) read(f *folder, messages []message, each func(imap.UID, []byte) bool) error {
	var uids imap.UIDSet
	for _, m := range messages {
		if m.size <= maxMessage {
			uids.AddNum(m.uid)
		}
	}
	if len(uids) == 0 {
		return nil
	}
	if status, err := s.examine(f); err != nil || status.UIDValidity != f.validity { // the UIDs mean other messages now
		return err
	}
	options := &imap.FetchOptions{UID: true, BodySection: []*imap.FetchItemBodySection{{Peek: true}}}
	return s.fetch(uids, options, maxMessage+1, func(m message, text []byte) bool {
		return len(text) == 0 || len(text) > maxMessage || each(m.uid, text)
	})
}

// fetch calls each for every message, with up to limit bytes of the one section that options ask for. If each
// returns false, the session ends.
func (s *session) fetch(uids imap.UIDSet, options *imap.FetchOptions, limit int64, each func(message, []byte) bool) error {
	cmd := s.Fetch(uids, options)
	done := map[imap.UID]bool{}
	for data := cmd.Next(); data != nil; data = cmd.Next() {
		var m message
		var text []byte
		whole := false // not so if the response only reports another client's change
		for item := data.Next(); item != nil; item = data.Next() {
			switch item := item.(type) {
			case imapclient.FetchItemDataUID:
				m.uid = item.UID
			case imapclient.FetchItemDataFlags:
				m.flags = slices.DeleteFunc(item.Flags, isTransient)
			case imapclient.FetchItemDataInternalDate:
				m.date = item.Time
			case imapclient.FetchItemDataRFC822Size:
				m.size = item.Size
			case imapclient.FetchItemDataBodySection:
				if whole = true; item.Literal != nil {
					text = make([]byte, min(item.Literal.Size(), limit))
					_, err := io.ReadFull(item.Literal, text)
					whole = err == nil
				}
			}
		}
		if !whole || m.uid == 0 || done[m.uid] {
			continue
		}
		if done[m.uid] = true; !each(m, text) {
			s.close()
			break
		}
	}
	return cmd.Close()
}

// isTransient reports whether a flag cannot be stored: \Recent, a server's own, or a keyword that is too long for
// Dovecot's mail_max_keyword_length.
func isTransient(flag imap.Flag) bool {
	system := []imap.Flag{imap.FlagSeen, imap.FlagAnswered, imap.FlagFlagged, imap.FlagDeleted, imap.FlagDraft}
	return len(flag) > 50 || strings.HasPrefix(string(flag), `\`) && !slices.Contains(system, flag) ||
		strings.ContainsFunc(string(flag), func(r rune) bool { return r > unicode.MaxASCII })
}

// save appends a message to a folder. The server keeps all of it or nothing.
func (s *session) save(folder string, m message, text []byte) error {
	cmd := s.Append(folder, int64(len(text)), &imap.AppendOptions{Flags: m.flags, Time: m.date})
	_, writeErr := cmd.Write(text)
	writeErr = errors.Join(writeErr, cmd.Close())
	if _, err := cmd.Wait(); err != nil {
		return err
	}
	return writeErr
}

// addFlags adds flags to messages of a folder.
func (s *session) addFlags(folder string, flags map[imap.Flag][]imap.UID) error {
	if len(flags) == 0 {
		return nil
	}
	if _, err := s.Select(folder, nil).Wait(); err != nil {
		return err
	}
	for flag, list := range flags {
		for uids := range slices.Chunk(list, 1000) {
			if err := s.Store(imap.UIDSetNum(uids...), &imap.StoreFlags{Op: imap.StoreFlagsAdd, Silent: true, Flags: []imap.Flag{flag}}, nil).Close(); err != nil {
				return err
			}
		}
	}
	return s.Unselect().Wait()
}
