//go:build unix

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/certs"
)

func TestInitWritesADirectoryThatOnlyJoins(t *testing.T) {
	dir, join := t.TempDir(), []string{"dns://nodes.test:7946", `exec://peers "a,b" ${X} %{Y}`}
	expectExit(t, 0, "--gossip-bootstrap-expect 3", "init", dir, "--join", join[0], "--join", join[1], "--host", "lb.test")
	if files, _ := filepath.Glob(dir + "/client/*"); !slices.Equal(files, []string{dir + "/client/ca.pem", dir + "/client/token"}) {
		t.Errorf("clients get %q", files)
	}
	for _, secret := range []string{"node", "client", "node/ca-key.pem", "node/gossip.key", "node/token", "client/token"} {
		if info, err := os.Stat(filepath.Join(dir, secret)); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is missing, or open to others: %v", secret, err)
		}
	}
	if readAll(t, dir+"/client/token") == readAll(t, dir+"/node/gossip.key") {
		t.Error("the token is the gossip key")
	}
	moved := filepath.Join(t.TempDir(), "elsewhere")
	if err := os.Rename(dir+"/node", moved); err != nil {
		t.Fatal(err)
	}
	c, problems := configtext.Load(configtext.Sources{Paths: []string{moved}})
	if len(problems) > 0 || c.Gossip.BootstrapExpect != 0 || c.ReplaceAfter == 0 || !slices.Equal(c.Gossip.Join, join) ||
		c.Gossip.EncryptFile != moved+"/gossip.key" {
		t.Errorf("%+v: %v", c, problems)
	}
	c.Name, c.Client.Bind, c.Client.Advertise = "n1", "10.0.0.1:7960", "nat.test:7960"
	if got, want := fmt.Sprint(c.CertificateHosts()), "[10.0.0.1 127.0.0.1 ::1 lb.test localhost n1 nat.test nodes.test]"; got != want {
		t.Errorf("the certificate is for %s, want %s", got, want)
	}
}

func TestRefusedInitChangesNothing(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/client", "mine")
	expectExit(t, 1, "not overwritten", "init", dir, "--join", "10.0.0.1")
	expectExit(t, 2, "needs --join", "init", dir)
	expectExit(t, 2, "unknown scheme", "init", dir, "--join", "cloud://tag")
	expectExit(t, 2, "repeat the flag", "init", dir, "--join", "a,b")
	expectExit(t, 2, "without a port", "init", dir, "--join", "a", "--host", "lb:7960")
	if files, _ := os.ReadDir(dir); len(files) != 1 || readAll(t, dir+"/client") != "mine" {
		t.Errorf("the directory has %v", files)
	}
}

func TestValidateChecksTheSourceOfTheCertificate(t *testing.T) {
	t.Chdir(t.TempDir())
	makeCertificates(t, ".", certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}, DNS: []string{"n1.test"}})
	write(t, "node.hcl", "name = \"n1\"\ndata_dir = \"data\"\ntls { ca_file = \"ca.pem\" }\n")
	for _, c := range []struct {
		flags string
		code  int
		text  string
	}{
		{"--tls-ca-key-file ca-key.pem", 0, "is valid"},
		{"--tls-ca-key-file n1-key.pem", 1, "belongs to no authority"},
		{"--tls-ca-key-file ca-key.pem --tls-ca-file=", 1, "tls.ca_file is empty"},
		{"--tls-ca-key-file ca-key.pem --tls-cert-file n1.pem", 1, "leave one of the two out"},
		{"--tls-ca-key-file ca-key.pem --tls-hosts lb:7960", 1, "without a port"},
		{"--tls-cert-file n1.pem --tls-key-file n1-key.pem", 0, "not valid for 127.0.0.1, which this node advertises"},
		{"--tls-cert-file n1.pem --tls-key-file n1-key.pem --tls-hosts lb", 0, "has no effect"},
	} {
		expectExit(t, c.code, c.text, strings.Fields("validate node.hcl "+c.flags)...)
	}
}

func TestJSONHasNoVariables(t *testing.T) {
	c, problems := configtext.Parse("node.json", []byte(`{"data_dir": "${config_dir}/data"}`))
	if len(problems) > 0 || c.DataDir != "${config_dir}/data" {
		t.Errorf("%q: %v", c.DataDir, problems)
	}
}

// The manual's script runs with nothing on its PATH but a stub of the provider's CLI.
func TestCloudAutoJoinRecipe(t *testing.T) {
	_, script, _ := strings.Cut(manualPage(t, "operating/autoscaling"), "```sh\n")
	script, _, _ = strings.Cut(script, "```")
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	source, err := discovery.ParseSource("exec:///bin/sh " + write(t, dir+"/diarchy-peers", script) + " prod")
	if err != nil {
		t.Fatal(err)
	}
	for stub, want := range map[string]string{
		`case "$*" in *Values=prod*) printf '10.0.0.1\t10.0.0.2\n10.0.0.3\n'; esac`: "[10.0.0.1 10.0.0.2 10.0.0.3] <nil>",
		`true`:                            "[] <nil>",
		`echo not authorized >&2; exit 1`: "not authorized",
	} {
		if err := os.WriteFile(dir+"/aws", []byte("#!/bin/sh\n"+stub+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(source.Addrs(t.Context())); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %s, want %s", stub, got, want)
		}
	}
}
