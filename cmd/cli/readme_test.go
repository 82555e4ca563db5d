//go:build unix

package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/base/certs"
)

func readme(t *testing.T) string {
	t.Helper()
	return readAll(t, "../../README.md")
}

// manualPage returns a page of the manual.
func manualPage(t *testing.T, name string) string {
	t.Helper()
	return readAll(t, "../../docs/"+name+".md")
}

// Every command line in the README and in the pages for operators must be valid.
func TestReadmeCommands_extended(t *testing.T) {
	for pattern, least := range map[string]int{
		"docs/developing/upgrades.md": 4, "docs/developing/rollback.md": 5, "docs/engines/switching.md": 5,
		"README.md": 5, "docs/operating/cluster.md": 7, "docs/engines/engines.md": 5, "docs/operating/*.md": 50,
		"docs/runbooks/*.md": 30, "docs/getting-started/installing.md": 1,
	} {
		pages, err := filepath.Glob("../../" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		var text strings.Builder
		for _, page := range pages {
			text.WriteString(readAll(t, page))
		}
		lines := regexp.MustCompile(`(?m)^ {4,}(diarchy .*?)(?: +#.*)?$`).FindAllStringSubmatch(text.String(), -1)
		if len(lines) < least {
			t.Errorf("only %d command lines were found in %s: their format may have changed", len(lines), pattern)
		}
		for _, l := range lines {
			checkExample(t, l[1])
		}
	}
	ci := readAll(t, "../../.ci/run")
	if !strings.Contains(readme(t), "\n    make test\n") || !strings.Contains(ci, "make test") {
		t.Error(".ci/run does not run the test command of the README")
	}
}

// The manual's configuration of a node must be valid. The test creates the files that the
// configuration names.
func TestCertificatesPageConfiguration(t *testing.T) {
	dir := tempHere(t)
	_, text, _ := strings.Cut(manualPage(t, "operating/certificates"), "```hcl\n")
	text, _, _ = strings.Cut(text, "```")
	text = strings.ReplaceAll(text, "/etc/diarchy", dir)
	text = strings.ReplaceAll(text, "/var/lib/diarchy", dir+"/data")
	makeCertificates(t, dir, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}})
	write(t, filepath.Join(dir, "gossip.key"), discovery.Keygen())
	write(t, filepath.Join(dir, "token"), "x")
	if out := must(t, "validate", write(t, dir+"/node.hcl", text)); !strings.HasSuffix(out, "the configuration is valid\n") {
		t.Error(out)
	}
}

// The configurations in deploy/, for packages and containers, must be valid.
func TestDeployedConfigurations(t *testing.T) {
	files, err := filepath.Glob("../../deploy/*/node.hcl")
	if err != nil || len(files) < 3 {
		t.Fatalf("%q, %v", files, err)
	}
	dir := tempHere(t)
	makeCertificates(t, dir, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "diarchy-0"}})
	write(t, filepath.Join(dir, "gossip.key"), discovery.Keygen())
	write(t, filepath.Join(dir, "signers"), "")
	write(t, filepath.Join(dir, "token"), "x")
	for _, file := range files {
		text := strings.NewReplacer("/var/lib/diarchy", dir+"/data", "/run/secrets", dir, "/run/diarchy", dir, "/etc/diarchy/local", dir).Replace(readAll(t, file))
		args := []string{"validate", write(t, dir+"/node.hcl", text), "--name", "diarchy-0"}
		for _, port := range []string{"gossip", "peer", "client"} { // this machine may have several addresses
			args = append(args, "--"+port+"-advertise", "10.0.0.1:1000")
		}
		if strings.Contains(text, "ca_file") && !strings.Contains(text, "ca_key_file") {
			args = append(args, "--tls-cert-file", dir+"/diarchy-0.pem", "--tls-key-file", dir+"/diarchy-0-key.pem")
		}
		if out := must(t, args...); !strings.HasSuffix(out, "the configuration is valid\n") {
			t.Errorf("%s: %s", file, out)
		}
	}
}
