package certs_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/certs"
)

func TestNodeKeepsItsCertificateForOneWithoutClientAuth(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d := dir(t.TempDir())
	d.ca(t, "ca")
	d.leaf(t, "ca", "n1", certs.LeafOptions{})
	running, err := certs.LoadNode(d.files("ca", "n1"), "n1", nil)
	must(err)
	ca, err := tls.LoadX509KeyPair(d.path("ca.pem"), d.path("ca-key.pem"))
	must(err)
	leaf := parse(t, d.path("n1.pem"))
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	der, err := x509.CreateCertificate(rand.Reader, leaf, ca.Leaf, leaf.PublicKey, ca.PrivateKey)
	must(err)
	must(os.WriteFile(d.path("n1.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))

	started, err := certs.LoadNode(d.files("ca", "n1"), "n1", nil) // a single node needs no more
	must(err)
	if said := fmt.Sprint(running.ReloadError(), started.Warnings()); strings.Count(said, "clientAuth") != 2 {
		t.Error(said)
	}
}
