//go:build unix

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/certs"
)

// makeCertificates writes a certificate authority and one certificate: ca.pem, NAME.pem,
// NAME-key.pem.
func makeCertificates(t *testing.T, dir string, o certs.LeafOptions) {
	t.Helper()
	if _, err := os.Stat(caPair(dir).Cert); err != nil {
		if err := certs.CreateCA(caPair(dir), certs.CAOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	out := certs.Pair{Cert: filepath.Join(dir, o.Identity.Name+".pem"), Key: filepath.Join(dir, o.Identity.Name+"-key.pem")}
	if err := certs.CreateLeaf(caPair(dir), out, o); err != nil {
		t.Fatal(err)
	}
}

func TestValidateWarnsOfExpiry(t *testing.T) {
	dir := t.TempDir()
	makeCertificates(t, dir, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}, Now: time.Now().Add(-350 * 24 * time.Hour)})
	text := fmt.Sprintf("name = \"n1\"\ndata_dir = %q\ngossip { bootstrap_expect = 1 }\ntls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}\n",
		dir+"/data", dir+"/ca.pem", dir+"/n1.pem", dir+"/n1-key.pem")
	var out, err bytes.Buffer
	code := run([]string{"validate", write(t, dir+"/node.hcl", text)}, stdio{out: &out, err: &err})
	if want := "node.hcl:6: warning: tls.cert_file: the certificate expires on"; code != 0 || !strings.Contains(err.String(), want) {
		t.Errorf("exit %d, %s%s\nexpected %q", code, &out, &err, want)
	}
}

func TestNodeWithoutANameKeepsTheStoredOne(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/node.json", `{"format":1,"id":"3f0c2a9e-1b7d-4a53-8d0e-5f6a7b8c9d0e","name":"former-host-name"}`)
	file := write(t, dir+"/node.hcl", fmt.Sprintf("data_dir = %q\n", dir))
	c, problems := readConfig(validateCommand(stdio{}), []string{file})
	if problems.Err() != nil || c.Name != "former-host-name" {
		t.Errorf("the node is called %q: %v", c.Name, problems)
	}
	var out bytes.Buffer
	if run([]string{"validate", file, "--name", "other"}, stdio{out: &out, err: &out}) == 0 {
		t.Error("a configured name may differ from the stored one")
	}
}

func TestRepeatedListFlagKeepsEveryValue(t *testing.T) {
	cmd := validateCommand(stdio{})
	if err := cmd.ParseFlags([]string{"--gossip-join", "a:1", "--gossip-join", "b:1,c:1"}); err != nil {
		t.Fatal(err)
	}
	if c, _ := readConfig(cmd, nil); strings.Join(c.Gossip.Join, " ") != "a:1 b:1 c:1" {
		t.Errorf("got %q", c.Gossip.Join)
	}
}
