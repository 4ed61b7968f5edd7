// Package statebackup writes and reads the one file that a manager can be restored
// from.
//
// The file is an age file (age-encryption.org/v1) for one X25519 recipient, the
// recovery key that setup shows once; inside is a tar (POSIX ustar) whose first
// member, manifest.json, lists the others with their sizes and hashes. So
//
//	age -d -i recovery.key cluster.backup | tar -xv
//
// opens it where iwx is not at hand. The caller takes a consistent snapshot of each file, and
// knows what the files mean.
//
// Encryption hides the content and detects every change, but does not prove who wrote the
// file: anybody who has the recipient can write one. The manager keeps the recipient,
// readable by root.
//
// This is the only package that imports age.
package statebackup

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"time"

	"filippo.io/age"

	"iwx/lib/sys/fault"
)

// FormatVersion is the newest manifest that this package reads and the one it
// writes.
const FormatVersion = 1

// manifestName is the first member of the archive.
const manifestName = "manifest.json"

// Limits of a manifest, which is read before anything is verified.
const (
	maxManifest = 1 << 20
	maxFiles    = 10000
)

// Manifest describes a backup. Readers ignore fields they do not know; a
// change they could not ignore raises Format.
type Manifest struct {
	Format      int       `json:"format"` // set by Write
	ClusterID   string    `json:"cluster_id"`
	ClusterName string    `json:"cluster_name"`
	QuorumIP    string    `json:"quorum_ip"`
	Epoch       uint64    `json:"epoch,string"`
	HeadSeq     uint64    `json:"head_seq,string"` // last record of the log
	HeadHash    string    `json:"head_hash"`       // hexadecimal
	Created     time.Time `json:"created"`
	Version     string    `json:"version"` // of iwx
	Host        string    `json:"host"`    // where it was made
	Files       []Entry   `json:"files"`   // in the order of the archive; set by Write
}

// Entry is one file of a backup.
type Entry struct {
	Name   string      `json:"name"` // relative, with slashes
	Mode   fs.FileMode `json:"mode"` // permission bits
	Size   int64       `json:"size"` // bytes
	SHA256 string      `json:"sha256"`
}

// NewRecoveryKey makes the key that backups are encrypted to: the identity is
// shown to the administrator once and never stored, the recipient is kept.
func NewRecoveryKey() (identity, recipient string, err error) {
	//lint:ignore SA1019 Earlier versions read only X25519 keys, and age cannot encrypt one file to both kinds.
	id, err := age.GenerateX25519Identity()
	if err != nil {
		return "", "", err
	}
	return id.String(), id.Recipient().String(), nil
}

// Recipient returns the public half of a key.
func Recipient(identity string) (string, error) {
	id, err := parseIdentity(identity)
	if err != nil {
		return "", err
	}
	return id.Recipient().String(), nil
}

// parseRecipients reads the public halves of one or more keys, with spaces between them. Each of the keys
// opens what is encrypted to all.
func parseRecipients(text string) (list []age.Recipient, err error) {
	for _, half := range strings.Fields(text) {
		//lint:ignore SA1019 The stored keys are X25519 keys.
		r, err := age.ParseX25519Recipient(half)
		if err != nil {
			return nil, fault.New(fault.Usage, "%.80q is not a public recovery key (age1…)", half)
		}
		list = append(list, r)
	}
	if len(list) == 0 {
		return nil, fault.New(fault.Usage, "there is no recovery key to encrypt to")
	}
	return list, nil
}

// ErrIncompleteKey is wrapped by the error of CheckKey for the beginning of a recovery key.
var ErrIncompleteKey = errors.New("the recovery key is incomplete")

// keyStart is how a recovery key begins, without its hyphens: "AGE-SECRET-KEY-1".
const keyStart = "AGESECRETKEY1"

// parseIdentity finds the recovery key in a text: as typed from paper, with line breaks, spaces and quotes in
// it or words before it, or in a file that age-keygen(1) could have written. The text is secret and never
// part of an error.
func parseIdentity(text string) (*age.X25519Identity, error) {
	// Drop comments, and keep only letters and digits, in upper case.
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(strings.TrimSpace(line), "#") {
			b.WriteString(strings.ToUpper(line))
		}
	}
	plain := strings.Map(func(r rune) rune {
		if r < '0' || r > '9' && r < 'A' || r > 'Z' {
			return -1
		}
		return r
	}, b.String())
	plain = strings.NewReplacer("AGESECRETKEYI", keyStart, "AGESECRETKEYL", keyStart).Replace(plain)
	_, key, found := strings.Cut(plain, keyStart)
	if !found || strings.Contains(key, keyStart) {
		return nil, notARecoveryKey()
	}

	// Correct characters that look alike: the key's alphabet (BIP 173) has no B, I, O and 1. The checksum
	// finds other errors.
	const length = 58 // characters
	key = strings.NewReplacer("B", "8", "I", "L", "1", "L", "O", "0").Replace(key)
	id, err := age.ParseX25519Identity("AGE-SECRET-KEY-1" + key[:min(len(key), length)])
	switch {
	case len(key) < length:
		err = fault.New(fault.Usage, "%w: %d characters follow AGE-SECRET-KEY-1, instead of %d", ErrIncompleteKey, len(key), length)
	case err != nil:
		err = fault.New(fault.Usage, "the recovery key contains a typo: its checksum is wrong")
	}
	return id, fault.Hint(err, "check it character by character against your copy")
}

// CheckKey returns an error if text cannot be a recovery key. The error never
// contains the text.
func CheckKey(text string) error {
	_, err := parseIdentity(text)
	return err
}

func notARecoveryKey() error {
	err := fault.New(fault.Usage, "this is not a recovery key")
	return fault.Hint(err, "a recovery key is one line that begins with AGE-SECRET-KEY-1; "+
		"iwx-cluster-setup printed it when the manager was set up")
}

// The ways in which a file is refused, for errors.Is.
var (
	ErrNotABackup = errors.New("not an iwx backup")
	ErrTruncated  = errors.New("the backup is truncated")
	ErrDamaged    = errors.New("the backup is damaged")
	ErrWrongKey   = errors.New("the recovery key cannot decrypt this backup")
	ErrNewer      = errors.New("the backup has a newer format")
)

// check fails with ErrNewer for a manifest of a newer format, and with ErrDamaged for an invalid one.
func (m *Manifest) check() error {
	if m.Format > FormatVersion {
		err := fmt.Errorf("%w: format %d; this version of iwx supports %d", ErrNewer, m.Format, FormatVersion)
		return fault.Hint(err, "install iwx %.40s or newer", m.Version)
	}
	if m.Format < 1 || len(m.Files) > maxFiles {
		return fmt.Errorf("%w: invalid manifest (format %d, %d files)", ErrDamaged, m.Format, len(m.Files))
	}
	seen := map[string]bool{manifestName: true}
	for _, e := range m.Files {
		if err := e.check(); err != nil {
			return err
		}
		if seen[e.Name] {
			return fmt.Errorf("%w: %q is listed twice", ErrDamaged, e.Name)
		}
		seen[e.Name] = true
	}
	return nil
}

// maxName is the longest name in a ustar header without its prefix field.
const maxName = 100

// check fails with ErrDamaged if the entry has an unsafe name, or an invalid size, mode or hash.
func (e Entry) check() error {
	sum, err := hex.DecodeString(e.SHA256)
	switch {
	case !fs.ValidPath(e.Name) || e.Name == "." || len(e.Name) > maxName || path.Clean(e.Name) != e.Name:
		return fmt.Errorf("%w: name %.120q", ErrDamaged, e.Name)
	case e.Size < 0 || e.Mode&^fs.ModePerm != 0 || err != nil || len(sum) != 32:
		return fmt.Errorf("%w: entry %q", ErrDamaged, e.Name)
	}
	return nil
}

// marshal returns the manifest as it is in a backup.
func (m *Manifest) marshal() ([]byte, error) {
	data, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, err
	}
	if len(data) > maxManifest {
		return nil, fmt.Errorf("manifest of %d bytes exceeds the limit of %d", len(data), maxManifest)
	}
	return append(data, '\n'), nil
}
