package harness

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	//lint:ignore SA1019 restic's format uses the bare MAC.
	"golang.org/x/crypto/poly1305"
	"golang.org/x/crypto/scrypt"

	"iwx/lib/sys/testenv"
)

// resticWrapper runs the real restic, and makes the key of each new local repository cheap to open. restic tunes scrypt
// to take half a second in every call, and has no option for that. The tests of lib/snapshot and the lab use its keys
// unchanged.
//
// Scripts tell snapshots and dumps apart by their times in seconds, so a backup still takes at least one.
const resticWrapper = `#!/bin/sh
case "$* $RESTIC_REPOSITORY" in
"init /"*) '%[1]s' init && exec "${0%%/*}/cheapen-restic-key" ;;
"backup "*) /bin/sleep 1 && exec '%[1]s' "$@" ;;
*) exec '%[1]s' "$@" ;;
esac
`

// wrapRestic puts resticWrapper beside the tools, if the scripts may use restic.
func wrapRestic() error {
	program, err := exec.LookPath("restic")
	if err != nil || !testenv.Services() {
		return nil
	}
	return os.WriteFile(filepath.Join(toolsDir(), "restic"), fmt.Appendf(nil, resticWrapper, program), 0o755)
}

// resticKey is a file in the directory "keys" of a repository; see "Keys, Encryption and MAC" in restic's references.
type resticKey struct {
	Created  string `json:"created"`
	Username string `json:"username"`
	Hostname string `json:"hostname"`
	KDF      string `json:"kdf"`
	N        int    `json:"N"`
	R        int    `json:"r"`
	P        int    `json:"p"`
	Salt     []byte `json:"salt"`
	Data     []byte `json:"data"` // nonce, encrypted master key, MAC
}

// crypt encrypts or decrypts the master key in place, which in counter mode is the same, and renews the MAC.
func (k *resticKey) crypt(password []byte) error {
	secret, err := scrypt.Key(password, k.Salt, k.N, k.R, k.P, 64)
	if err != nil {
		return err
	}
	forText, err1 := aes.NewCipher(secret[:32])
	forMAC, err2 := aes.NewCipher(secret[32:48])
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	end := len(k.Data) - poly1305.TagSize
	nonce, text, mac := k.Data[:aes.BlockSize], k.Data[aes.BlockSize:end], k.Data[end:]
	cipher.NewCTR(forText, nonce).XORKeyStream(text, text)
	var oneTime [32]byte
	copy(oneTime[:], secret[48:])
	forMAC.Encrypt(oneTime[16:], nonce)
	poly1305.Sum((*[poly1305.TagSize]byte)(mac), text, &oneTime)
	return nil
}

// cheapenResticKey replaces the only key of a repository with one that has the same password and minimal scrypt costs.
func cheapenResticKey(repository, passwordFile string) error {
	dir := filepath.Join(repository, "keys")
	files, err := os.ReadDir(dir)
	if len(files) != 1 {
		return errors.Join(err, fmt.Errorf("%s has %d keys instead of one", dir, len(files)))
	}
	former := filepath.Join(dir, files[0].Name())
	var key resticKey
	text, err1 := os.ReadFile(former)
	password, err2 := os.ReadFile(passwordFile)
	if err := errors.Join(err1, err2, json.Unmarshal(text, &key)); err != nil {
		return err
	}
	password = bytes.TrimSpace(password)
	err1 = key.crypt(password)
	key.N, key.R, key.P = 128, 1, 1
	err2 = key.crypt(password)
	text, err = json.Marshal(key)
	if err := errors.Join(err, err1, err2); err != nil {
		return err
	}
	if err := os.WriteFile(fmt.Sprintf("%s/%x", dir, sha256.Sum256(text)), text, 0o400); err != nil {
		return err
	}
	return os.Remove(former)
}
