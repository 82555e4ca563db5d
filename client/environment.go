package client

import (
	"cmp"
	"log/slog"
	"os"
	"strings"

	"github.com/diarchy/diarchy/internal/protocol/credentials"
)

// ConfigFromEnv returns the configuration that the command line has from its variables: DIARCHY_ADDR, DIARCHY_TOKEN or
// DIARCHY_TOKEN_FILE, DIARCHY_CA_FILE, DIARCHY_CERT_FILE and DIARCHY_KEY_FILE. Without any, it is for the first node of
// "diarchy dev". New connections use the current content of the three TLS files. A token's file without a token is
// reported to slog.Default, and is no error, because the node may need none.
func ConfigFromEnv() (c Config, err error) {
	https := false
	for address := range strings.SplitSeq(cmp.Or(os.Getenv("DIARCHY_ADDR"), "127.0.0.1:7960"), ",") {
		address = strings.TrimSpace(address)
		c.Addresses = append(c.Addresses, address)
		https = https || strings.HasPrefix(address, "https://")
	}
	sources := credentials.FromEnv()
	if c.Token, err = sources.ReadToken(); err != nil {
		return Config{}, err
	}
	if c.Token == "" && sources.TokenFile != "" {
		slog.Warn("diarchy: the file has no token: it is empty, or has only comments", "file", sources.TokenFile)
	}
	if c.TLS, c.ReloadTLS, err = sources.TLS(https); err != nil {
		return Config{}, err
	}
	return c, nil
}
