//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/diarchy/diarchy/client"
)

// secrets are the certificates, the token and the gossip key of all clusters.
type secrets struct {
	dir, token string
	roots      *x509.CertPool
}

func makeSecrets(ctx context.Context, diarchy, dir string) (secrets, error) {
	s := secrets{dir, client.NewToken(), x509.NewCertPool()}
	commands := [][]string{{"tls", "ca", "create"}}
	for i := range nodesMax {
		commands = append(commands, []string{"tls", "cert", "create", fmt.Sprint("n", i), "--ip", ip(i).String()})
	}
	for _, args := range commands {
		cmd := exec.CommandContext(ctx, diarchy, args...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return s, fmt.Errorf("%s: %w: %s", cmd, err, out)
		}
	}
	ca, err := os.ReadFile(s.ca())
	s.roots.AppendCertsFromPEM(ca)
	key := make([]byte, 32)
	rand.Read(key)
	return s, errors.Join(err, os.WriteFile(s.tokenFile(), []byte(s.token), 0o600),
		os.WriteFile(s.gossipKey(), base64.StdEncoding.AppendEncode(nil, key), 0o600))
}

func (s secrets) ca() string           { return filepath.Join(s.dir, "ca.pem") }
func (s secrets) cert(node int) string { return filepath.Join(s.dir, fmt.Sprintf("n%d.pem", node)) }
func (s secrets) key(node int) string  { return filepath.Join(s.dir, fmt.Sprintf("n%d-key.pem", node)) }
func (s secrets) tokenFile() string    { return filepath.Join(s.dir, "token") }
func (s secrets) gossipKey() string    { return filepath.Join(s.dir, "gossip.key") }
func (s secrets) tls() *tls.Config     { return &tls.Config{RootCAs: s.roots} }
