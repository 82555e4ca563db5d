package certs_test

import (
	"crypto/tls"
	"testing"

	"github.com/diarchy/diarchy/internal/base/certs"
)

func TestOnlyTheClientPortAcceptsTLS12(t *testing.T) {
	d := dir(t.TempDir())
	d.ca(t, "ca")
	d.leaf(t, "ca", "n1", certs.LeafOptions{})
	s, err := certs.Load(d.files("ca", "n1"), nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		version, cipher uint16
		clients, peers  bool
	}{
		"1.3":          {tls.VersionTLS13, tls.TLS_AES_128_GCM_SHA256, true, true},
		"1.2 with GCM": {tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, true, false},
		"1.2 with CBC": {tls.VersionTLS12, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, false, false},
		"1.1":          {tls.VersionTLS11, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, false, false},
	} {
		other := &tls.Config{MinVersion: c.version, MaxVersion: c.version, CipherSuites: []uint16{c.cipher},
			Certificates: s.Server().Certificates, InsecureSkipVerify: true}
		check := func(side string, server, client *tls.Config, want bool) {
			if _, _, se, ce := handshake(t, server, client); (se == nil && ce == nil) != want {
				t.Errorf("TLS %s, %s: %v, %v", name, side, se, ce)
			}
		}
		check("the client port", s.Server(), other, c.clients)
		check("a client", other, s.Client(), c.clients)
		check("the peer port", s.PeerServer(), other, c.peers)
		check("a peer", other, s.PeerClient(), c.peers)
	}
}
