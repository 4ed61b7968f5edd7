package sequence

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	//lint:ignore SA1019 restic's format uses it.
	"golang.org/x/crypto/poly1305"
	"golang.org/x/crypto/scrypt"

	"iwx/lib/cluster/pki"
	"iwx/lib/sys/host"
	"iwx/lib/sys/testenv"
)

// makeRepository creates an empty restic repository whose keys are cheap to open. With those that restic creates, each
// of its runs would spend half a second on the password, and that would be most of the test's time.
func makeRepository() {
	root := os.Getenv("IWX_ROOT")
	dir := root + "/media/files"
	random := func(n int) []byte {
		data := make([]byte, n)
		rand.Read(data)
		return data
	}
	seal := func(key []byte, value object) []byte { // AES-256-CTR with Poly1305-AES
		text, _ := json.Marshal(value)
		nonce, oneTime, tag := random(16), [32]byte(slices.Concat(key[48:], key[48:])), [16]byte{}
		block, _ := aes.NewCipher(key[:32])
		cipher.NewCTR(block, nonce).XORKeyStream(text, text)
		block, _ = aes.NewCipher(key[32:48])
		block.Encrypt(oneTime[16:], nonce)
		poly1305.Sum(&tag, text, &oneTime)
		return slices.Concat(nonce, text, tag[:])
	}
	for _, name := range []string{"data", "index", "keys", "locks", "snapshots"} {
		check(os.MkdirAll(dir+"/"+name, 0o700))
	}
	master := random(64)
	config := object{"version": 2, "id": fmt.Sprintf("%x", random(32)), "chunker_polynomial": "3da3358b4dc173"}
	check(os.WriteFile(dir+"/config", seal(master, config), 0o600))
	for _, password := range passwords(host.At(root)) {
		salt := random(64)
		key, err := scrypt.Key(bytes.TrimSpace(password), salt, 16, 1, 1, 64)
		check(err)
		text, _ := json.Marshal(object{"kdf": "scrypt", "N": 16, "r": 1, "p": 1, "salt": salt,
			"data": seal(key, object{"encrypt": master[:32], "mac": object{"k": master[32:48], "r": master[48:]}})})
		check(os.WriteFile(fmt.Sprintf("%s/keys/%x", dir, sha256.Sum256(text)), text, 0o600))
	}
}

// passwords returns those with which the test's manager opens its repository.
func passwords(paths host.Paths) [][]byte {
	key, err := os.ReadFile(pki.Store{Dir: paths.PKI}.CAKeyFile())
	check(err)
	db, err := testenv.OpenState(paths.State)
	check(err)
	defer db.Close()
	var recovery []byte
	check(db.QueryRow("SELECT recovery FROM identity").Scan(&recovery))
	return [][]byte{key, recovery}
}
