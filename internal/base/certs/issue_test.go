package certs_test

import (
	"bytes"
	"crypto/x509"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/base/certs"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// install replaces a file by the concatenation of others, with a later modification time.
func (d dir) install(t *testing.T, name string, parts ...string) {
	t.Helper()
	var text []byte
	for _, part := range parts {
		b, err := os.ReadFile(d.path(part))
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, b...)
	}
	modified := time.Now()
	if old, err := os.Stat(d.path(name)); err == nil {
		modified = old.ModTime().Add(time.Second)
	}
	if err := os.WriteFile(d.path(name), text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(d.path(name), modified, modified); err != nil {
		t.Fatal(err)
	}
}

func TestSelfIssuedCertificateIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, hosts := dir(t.TempDir()), []string{"10.0.0.1", "nodes.test."}
		d.ca(t, "old")
		d.ca(t, "new")
		d.install(t, "ca.pem", "old.pem")
		d.install(t, "ca-key.pem", "old-key.pem")
		time.Sleep(24 * time.Hour)
		s, err := certs.SelfIssue(d.pair("ca"), "n1", func() []string { return hosts }, nil)
		if err != nil {
			t.Fatal(err)
		}
		port := s.Server()
		expect := func(when, ca, host string) *x509.Certificate {
			t.Helper()
			settings, _ := port.GetConfigForClient(nil)
			leaf, roots := settings.Certificates[0].Leaf, x509.NewCertPool()
			roots.AddCert(parse(t, d.pair(ca).Cert))
			// The other side's clock is an hour behind.
			_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host, CurrentTime: time.Now().Add(-time.Hour)})
			if name, _ := certs.RequireNode(leaf); err != nil || name != "n1" || len(s.Warnings()) > 0 {
				t.Fatalf("%s: node %q, %v, %q", when, name, err, s.Warnings())
			}
			return leaf
		}
		first := expect("at the start", "old", "10.0.0.1")
		time.Sleep(time.Hour)
		if expect("by name", "old", "nodes.test") != first {
			t.Error("the certificate was renewed without a reason")
		}

		hosts = []string{"10.0.0.2"}
		time.Sleep(time.Minute)
		expect("at a new address", "old", "10.0.0.2")

		d.install(t, "ca-key.pem", "new-key.pem")
		for range 20 {
			time.Sleep(10 * 24 * time.Hour)
			expect("with a key that belongs to no trusted authority", "old", "10.0.0.2")
		}
		d.install(t, "ca.pem", "old.pem", "new.pem")
		expect("with the new authority", "new", "10.0.0.2")
		d.install(t, "ca-key.pem", "old-key.pem")
		expect("with the old key again", "old", "10.0.0.2")
	})
}

func TestReloadWarnsOfAnUncoveredHost(t *testing.T) {
	d := dir(t.TempDir())
	d.ca(t, "ca")
	d.leaf(t, "ca", "n1", certs.LeafOptions{DNS: []string{"n1.test"}})
	d.leaf(t, "ca", "next", certs.LeafOptions{Identity: certs.Identity{Name: "n1"}})
	var log bytes.Buffer
	s, err := certs.LoadNode(d.files("ca", "n1"), "n1", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	if s.ExpectHost("n1.test"); len(s.Warnings()) > 0 {
		t.Error(s.Warnings())
	}
	d.install(t, "n1.pem", "next.pem")
	d.install(t, "n1-key.pem", "next-key.pem")
	if s.Validity(); !strings.Contains(log.String(), "not valid for n1.test") {
		t.Errorf("the log has no warning: %s", &log)
	}
}
