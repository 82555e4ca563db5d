package client_test

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/certs"
)

// The suite in sdks/suite rotates the files of running clients.
func TestReloadKeepsAProgramsOwnAuthorities(t *testing.T) {
	newCA := func() string {
		dir := t.TempDir()
		ca := certs.Pair{Cert: filepath.Join(dir, "ca.pem"), Key: filepath.Join(dir, "ca.key")}
		if err := certs.CreateCA(ca, certs.CAOptions{}); err != nil {
			t.Fatal(err)
		}
		return ca.Cert
	}
	file := newCA()
	t.Setenv("DIARCHY_CA_FILE", file)
	cfg, err := client.ConfigFromEnv()
	if err != nil {
		t.Fatal(err)
	}
	next, err := os.ReadFile(newCA())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, append(next, next...), 0o600); err != nil { // a new size, for coarse file times
		t.Fatal(err)
	}
	followed, own, want := cfg.TLS.Clone(), cfg.TLS.Clone(), x509.NewCertPool()
	want.AppendCertsFromPEM(next)
	own.RootCAs = x509.NewCertPool()
	cfg.ReloadTLS(followed)
	cfg.ReloadTLS(own)
	if !followed.RootCAs.Equal(want) {
		t.Error("the CA file was not reloaded")
	}
	if !own.RootCAs.Equal(x509.NewCertPool()) {
		t.Error("the program's own authorities were replaced")
	}
}
