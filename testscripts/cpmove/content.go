package cpmove

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	mathrand "math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"
)

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// certificate returns a key, a certificate and its issuer's, as in apache_tls. names are separated by spaces.
func certificate(names string) (string, error) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	issuerKey, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	from, until := time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	issuer := &x509.Certificate{Subject: pkix.Name{CommonName: "Old Authority"}, NotBefore: from, NotAfter: until, IsCA: true, BasicConstraintsValid: true}
	root, err := x509.CreateCertificate(rand.Reader, issuer, issuer, issuerKey.Public(), issuerKey)
	if err != nil {
		return "", err
	}
	list := strings.Fields(names)
	leaf, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{Subject: pkix.Name{CommonName: list[0]}, DNSNames: list, NotBefore: from, NotAfter: until}, issuer, key.Public(), issuerKey)
	der, _ := x509.MarshalECPrivateKey(key)
	return encode("EC PRIVATE KEY", der) + encode("CERTIFICATE", leaf) + encode("CERTIFICATE", root), err
}

var signingKey = sync.OnceValue(func() *rsa.PrivateKey {
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	return key
})

func dkimKey() string { return encode("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(signingKey())) }

// dkimRecord returns the record as cPanel writes it: only the first string is quoted.
func dkimRecord() string {
	public, _ := x509.MarshalPKIXPublicKey(signingKey().Public())
	text := "v=DKIM1; k=rsa; p=" + base64.StdEncoding.EncodeToString(public)
	return `"` + text[:255] + `" ` + text[255:] + `\;`
}

func (g *generator) addWordPress() error {
	f, err := os.Open(g.WordPress)
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		data, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		_, name, _ := strings.Cut(h.Name, "/")
		g.entry(tar.Header{Typeflag: h.Typeflag, Name: "homedir/public_html/" + name, Mode: h.Mode}, data)
	}
}

func (g *generator) addMdbox() error {
	return fs.WalkDir(os.DirFS(g.Mdbox), ".", func(name string, e fs.DirEntry, err error) error {
		to := "homedir/mail/" + g.Domain + "/dave/" + name
		if err == nil && e.IsDir() {
			g.entry(tar.Header{Typeflag: tar.TypeDir, Name: to + "/", Mode: 0o700}, nil)
		} else if err == nil {
			var data []byte
			data, err = os.ReadFile(g.Mdbox + "/" + name)
			g.file(to, data)
		}
		return err
	})
}

// noise has random bytes, which stand for pictures, and random words, which compress like text.
var noise = sync.OnceValues(func() (binary, text []byte) {
	source := mathrand.NewChaCha8([32]byte{})
	random := mathrand.New(source)
	binary = make([]byte, 16<<20)
	source.Read(binary)
	for n := 1; len(text) < len(binary); n++ {
		text = fmt.Appendf(text, "w%x ", random.IntN(1+random.IntN(3000))*7919)
		if n%9 == 0 {
			text[len(text)-1] = '\n'
		}
	}
	return binary, text
})

// pieces calls add with random parts of data, of the given average size, until they amount to total.
func pieces(data []byte, total int64, average int, add func(n int, piece []byte)) {
	random := mathrand.New(mathrand.NewPCG(1, uint64(average)))
	for n := 0; total > 0; n++ {
		size := int(min(total, int64(1+random.IntN(2*average))))
		add(n, data[random.IntN(len(data)-size):][:size])
		total -= int64(size)
	}
}

func (g *generator) addBulk() {
	if g.Size == 0 {
		return
	}
	binary, text := noise()
	pieces(binary, g.Size*60/100, 300<<10, func(n int, piece []byte) {
		g.file(fmt.Sprintf("homedir/public_html/uploads/%d/%d.jpg", n/200, n), piece)
	})
	pieces(text, g.Size*10/100, 12<<10, func(n int, piece []byte) {
		g.file(fmt.Sprintf("homedir/public_html/library/%d/%d/%d.txt", n/400, n/20, n), piece)
	})
	pieces(text, g.Size*25/100, 75<<10, func(n int, piece []byte) {
		message := fmt.Appendf(nil, "From: sender@example.net\nSubject: bulk %d\nMessage-ID: <%[1]d@example.net>\n\n%s\n", n, piece)
		g.file(fmt.Sprintf("homedir/mail/%s/ann/cur/1700000000.M%dP1.old,S=%d:2,S", g.Domain, n, len(message)), message)
	})
}

func (g *generator) addRows() {
	if g.Size == 0 {
		return
	}
	_, text := noise()
	dump := bytes.NewBufferString("CREATE TABLE `posts` (`id` int NOT NULL, `text` text, PRIMARY KEY (`id`)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4")
	pieces(text, g.Size*5/100, 1<<10, func(n int, piece []byte) {
		separator := ","
		if n%1000 == 0 {
			separator = ";\nINSERT INTO `posts` VALUES "
		}
		fmt.Fprintf(dump, "%s(%d,'%s')", separator, n, bytes.ReplaceAll(piece, []byte("\n"), []byte(`\n`)))
	})
	dump.WriteString(";\n")
	g.file("mysql/"+g.User+"_bulk.sql", dump.Bytes())
}
