package mailserver

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"iwx/lib/sys/atomicfile"
	"iwx/lib/sys/input"
	"iwx/lib/sys/wait"
)

// policy.lua holds the mail of a sender that is suspended or deleted. A message that was put on hold before it got there
// would be held a second time when it is released, so the administrator's decision is left for the filter as a permit.
// That is an empty file named after the message's receipt. It lets the message pass, but never gets it signed.

// permits returns the directory of those files.
func (p Places) permits() string { return p.Counts + "-released" }

// permitLife is longer than Postfix retries a delivery.
const permitLife = 7 * 24 * time.Hour

var (
	notAlphanumeric = input.Pattern(`[^0-9A-Za-z]+`)
	validReceipt    = input.Pattern(`^[0-9a-f]{64}$`)
)

// receipt identifies a message on all servers by the Received line that names its sender. policy.lua computes the same.
func receipt(received string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(notAlphanumeric().ReplaceAllString(received, ""))))
}

// Permit lets messages pass the manager's filter although their sender is suspended or deleted. Nodes of an earlier
// version report no receipts, so their messages are skipped.
func Permit(root string, messages []Waiting) error {
	if len(messages) == 0 {
		return nil
	}
	dir := PlacesAt(root).permits()
	if err := atomicfile.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := removeExpiredPermits(dir); err != nil {
		return err
	}
	for _, message := range messages {
		if !validReceipt().MatchString(message.Receipt) {
			continue
		}
		if err := os.WriteFile(filepath.Join(dir, message.Receipt), nil, 0o644); err != nil {
			return err
		}
	}
	return nil
}

func removeExpiredPermits(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, file := range files {
		info, err := file.Info()
		if err != nil || wait.FileAge(info.ModTime()) < permitLife {
			continue
		}
		if err := atomicfile.Remove(filepath.Join(dir, file.Name())); err != nil {
			return err
		}
	}
	return nil
}
