// Package credentials reads a client's token and certificates from where its environment says they are. The command line
// and client.ConfigFromEnv share it, so that the same variables mean the same to both.
package credentials

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// Sources say where the credentials are. At most one of Token and TokenFile is set.
type Sources struct {
	Token, TokenFile string
	Certs            certs.Files
}

// FromEnv reads the variables. DIARCHY_TOKEN comes before DIARCHY_TOKEN_FILE.
func FromEnv() Sources {
	s := Sources{
		Token: strings.TrimSpace(os.Getenv("DIARCHY_TOKEN")),
		Certs: certs.Files{CA: os.Getenv("DIARCHY_CA_FILE"), Cert: os.Getenv("DIARCHY_CERT_FILE"), Key: os.Getenv("DIARCHY_KEY_FILE")},
	}
	if s.Token == "" {
		s.TokenFile = os.Getenv("DIARCHY_TOKEN_FILE")
	}
	return s
}

// ReadToken returns "" if there is no token. A file without one is no error, because the node may need none.
func (s Sources) ReadToken() (string, error) {
	if s.TokenFile == "" {
		return s.Token, nil
	}
	token, err := textfile.ReadSecret(s.TokenFile)
	if err != nil {
		return "", fmt.Errorf("read the token: %w", err)
	}
	return token, nil
}

// ErrNoAuthority means that there is a client certificate or key, but no certificate authority.
var ErrNoAuthority = errors.New("TLS needs DIARCHY_CA_FILE, the authority that signed the nodes' certificates")

// TLS returns nil for connections without TLS. An address with https:// needs no files: the system's authorities then count.
// The function is for client.Config.ReloadTLS, and nil without files.
func (s Sources) TLS(https bool) (*tls.Config, func(*tls.Config), error) {
	switch none := s.Certs == (certs.Files{}); {
	case none && https:
		return certs.ClientPortConfig(), nil, nil
	case none:
		return nil, nil, nil
	case s.Certs.CA == "":
		return nil, nil, ErrNoAuthority
	}
	source, err := certs.Load(s.Certs, nil)
	if err != nil {
		return nil, nil, err
	}
	c, reload := source.ReloadingClient()
	return c, reload, nil
}
