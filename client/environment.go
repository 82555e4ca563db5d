package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// ConfigFromEnv returns the configuration that the command line has from its variables: DIARCHY_ADDR, DIARCHY_TOKEN or
// DIARCHY_TOKEN_FILE, DIARCHY_CA_FILE, DIARCHY_CERT_FILE and DIARCHY_KEY_FILE. Without any, it is for the first node of
// "diarchy dev".
func ConfigFromEnv() (c Config, err error) {
	for address := range strings.SplitSeq(cmp.Or(os.Getenv("DIARCHY_ADDR"), "127.0.0.1:7960"), ",") {
		address = strings.TrimSpace(address)
		c.Addresses = append(c.Addresses, address)
		if strings.HasPrefix(address, "https://") {
			c.TLS = &tls.Config{MinVersion: tls.VersionTLS13} // with the system's authorities
		}
	}
	c.Token = strings.TrimSpace(os.Getenv("DIARCHY_TOKEN"))
	if file := os.Getenv("DIARCHY_TOKEN_FILE"); file != "" && c.Token == "" {
		if c.Token, err = textfile.ReadSecret(file); err != nil {
			return Config{}, fmt.Errorf("read the token: %w", err)
		}
	}
	files := certs.Files{CA: os.Getenv("DIARCHY_CA_FILE"), Cert: os.Getenv("DIARCHY_CERT_FILE"), Key: os.Getenv("DIARCHY_KEY_FILE")}
	if files == (certs.Files{}) {
		return c, nil
	}
	if files.CA == "" {
		return Config{}, errors.New("TLS needs DIARCHY_CA_FILE, the authority that signed the nodes' certificates")
	}
	source, err := certs.Load(files, nil)
	if err != nil {
		return Config{}, err
	}
	c.TLS = source.Client()
	return c, nil
}
