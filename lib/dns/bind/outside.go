package bind

import (
	"encoding/base64"
	"regexp"
	"strings"

	"iwx/lib/sys/fault"
)

// ParseKey reads a TSIG key in the format that tsig-keygen(8) prints. Errors do not contain the secret.
func ParseKey(text []byte) (Key, error) {
	find := func(word string) string {
		match := regexp.MustCompile(`(?m)^[^#/\n]*\b` + word + `\s+"?([^\s";{]+)`).FindSubmatch(text)
		if match == nil {
			return ""
		}
		return string(match[1])
	}
	key := Key{Name: strings.ToLower(strings.TrimSuffix(find("key"), ".")), Secret: find("secret")}
	_, err := base64.StdEncoding.DecodeString(key.Secret)
	switch algorithm := find("algorithm"); {
	case err != nil || key.Secret == "" || !regexp.MustCompile(`^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$`).MatchString(key.Name):
		err = fault.New(fault.Failed, `expected key "NAME" { algorithm hmac-sha256; secret "BASE64"; };`)
	case !strings.EqualFold(algorithm, "hmac-sha256"):
		err = fault.New(fault.Failed, "the algorithm is %.40q, but must be hmac-sha256", algorithm)
	case key.Name == KeyName || strings.HasSuffix(key.Name, "."+KeyName):
		err = fault.New(fault.Failed, "the name %s is reserved for the cluster's own keys", key.Name)
	default:
		return key, nil
	}
	return Key{}, fault.Hint(err, "create a key: tsig-keygen transfer.example.org")
}
