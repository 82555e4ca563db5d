package client_test

import (
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
)

func TestConfigFromEnv(t *testing.T) {
	from := func(variables ...string) (client.Config, error) {
		for _, name := range []string{"ADDR", "TOKEN", "TOKEN_FILE", "CA_FILE", "CERT_FILE", "KEY_FILE"} {
			t.Setenv("DIARCHY_"+name, "")
		}
		for pair := range slices.Chunk(variables, 2) {
			t.Setenv("DIARCHY_"+pair[0], pair[1])
		}
		return client.ConfigFromEnv()
	}
	if c, err := from(); err != nil || !slices.Equal(c.Addresses, []string{"127.0.0.1:7960"}) || c.Token != "" || c.TLS != nil {
		t.Errorf("without variables: %+v, %v", c, err)
	}
	c, err := from("ADDR", "https://a:1/, b:2", "TOKEN", "t\n", "TOKEN_FILE", "none")
	if err != nil || !slices.Equal(c.Addresses, []string{"https://a:1/", "b:2"}) || c.Token != "t" || c.TLS == nil {
		t.Errorf("with a URL and a token: %+v, %v", c, err)
	}
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("# the shop\r\nthe-token-of-the-shop\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := from("TOKEN_FILE", file); err != nil || c.Token != "the-token-of-the-shop" {
		t.Errorf("with a token's file: %+v, %v", c, err)
	}
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	if _, err := from("TOKEN_FILE", os.DevNull); err != nil || !strings.Contains(logged.String(), os.DevNull) {
		t.Errorf("with an empty file: %v, and the warning %q", err, &logged)
	}
	if _, err := from("CERT_FILE", file, "KEY_FILE", file); err == nil || !strings.Contains(err.Error(), "DIARCHY_CA_FILE") {
		t.Errorf("without an authority: %v", err)
	}
}
