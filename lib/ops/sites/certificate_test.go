package sites

import (
	"context"
	"os"
	"strings"
	"testing"

	"iwx/lib/site"
)

// TestForeignCertificate: a node accepts only the certificate that it has requested from the
// manager's API.
func TestForeignCertificate(t *testing.T) {
	t.Parallel()
	sent := []byte("another certificate and key")
	a := &applier{certificates: t.TempDir(), fetch: func(context.Context, string) ([]byte, error) { return sent, nil }}
	spec := &site.Spec{}
	spec.Domain, spec.Certificate = "a.example", site.PairDigest([]byte("its own"))
	_, err := a.writeCertificate(t.Context(), spec)
	files, failed := os.ReadDir(a.certificates)
	if err == nil || !strings.Contains(err.Error(), "not send the expected certificate "+spec.Certificate) || failed != nil || len(files) != 0 {
		t.Errorf("%v; %v, %v", err, files, failed)
	}
	sent = []byte("its own")
	if has, err := a.writeCertificate(t.Context(), spec); !has || err != nil {
		t.Errorf("%t, %v", has, err)
	}
}
