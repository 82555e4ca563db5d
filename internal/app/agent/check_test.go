//go:build unix

package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

// makeCertificate writes NAME.pem and NAME-key.pem, and the authority ca.pem if it is missing.
func makeCertificate(t *testing.T, dir string, o certs.LeafOptions) {
	t.Helper()
	pair := func(name string) certs.Pair {
		return certs.Pair{Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+"-key.pem")}
	}
	if _, err := os.Stat(pair("ca").Cert); err != nil {
		if err := certs.CreateCA(pair("ca"), certs.CAOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := certs.CreateLeaf(pair("ca"), pair(o.Identity.Name), o); err != nil {
		t.Fatal(err)
	}
}

// 'diarchy validate' must find the errors at which an agent would stop. The error names
// the line of the setting.
func TestValidateFindsWhatStopsAnAgent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := func(name string) certs.Identity { return certs.Identity{Role: certs.RoleNode, Name: name} }
	makeCertificate(t, dir, certs.LeafOptions{Identity: node("n1")})
	makeCertificate(t, dir, certs.LeafOptions{Identity: node("n2")})
	makeCertificate(t, dir, certs.LeafOptions{Identity: node("old"), Now: time.Now().Add(-2 * time.Hour), Valid: time.Hour})
	write(t, dir+"/text", "hello")
	write(t, dir+"/key", "\ufeff"+discovery.Keygen()+"\r\n")
	write(t, dir+"/token", "\ufeffsecret\r\n")
	write(t, dir+"/same", "secret")
	if err := os.MkdirAll(dir+"/open", 0o777); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir+"/open", 0o777); err != nil {
		t.Fatal(err)
	}
	tls := func(ca, cert, key string) string {
		return fmt.Sprintf("tls {\n ca_file = \"DIR/%s\"\n cert_file = \"DIR/%s\"\n key_file = \"DIR/%s\"\n}", ca, cert, key)
	}
	long := strings.Repeat("/0123456789", 10)
	sh := "plugin \"p\" {\n path = \"" + dir + "/prog\"\n sha256 = \"" + sumOfText(t, dir+"/prog", "#!/bin/sh\n") + "\"\n}"
	for _, c := range []struct{ name, text, want string }{
		{"good", tls("ca.pem", "n1.pem", "n1-key.pem") + "\ngossip { encrypt_file = \"DIR/key\" }\nclient { token_file = \"DIR/token\" }", ""},
		{"expired certificate", tls("ca.pem", "old.pem", "old-key.pem"), "5: tls.cert_file: DIR/old.pem expired at"},
		{"another node's certificate", tls("ca.pem", "n2.pem", "n2-key.pem"), `5: tls.cert_file: DIR/n2.pem is the certificate of node "n2" and this node is "n1"`},
		{"no certificate", tls("ca.pem", "text", "n1-key.pem"), "5: tls.cert_file: DIR/text is not a PEM file"},
		{"no authority", tls("n2.pem", "n1.pem", "n1-key.pem"), "4: tls.ca_file: DIR/n2.pem is not a certificate authority"},
		{"no key", tls("ca.pem", "n1.pem", "n1.pem"), "6: tls.key_file: DIR/n1.pem should hold a private key"},
		{"no gossip key", "gossip { encrypt_file = \"DIR/text\" }", "3: gossip.encrypt_file: DIR/text, line 1: not base64"},
		{"no token", "client { token_file = \"DIR/none\" }", `3: client.token_file = "DIR/none": no such file`},
		{"one token twice", "client {\n token_file = \"DIR/token\"\n readonly_token_file = \"DIR/same\"\n}", "5: client.readonly_token_file: server: the read-only token is the administrator token"},
		{"long label", "gossip { label = \"" + strings.Repeat("x", 256) + "\" }", "3: gossip.label: the gossip label is 256 bytes long"},
		{"too many founders", "gossip { bootstrap_expect = 11 }", "3: gossip.bootstrap_expect: bootstrap_expect is 11"},
		{"a zone that is no name", `zone = "rack 1"`, `3: zone = "rack 1": expected 1 to 63 letters`},
		{"a port with a sign", `gossip { bind = "127.0.0.1:+7946" }`, "3: gossip.bind: address"},
		{"one port in two spellings", `client { bind = "[::ffff:127.0.0.1]:07950" }`, `3: client.bind = "[::ffff:127.0.0.1]:07950" is also peer.bind`},
		{"an address with a zone", "gossip {\n bind = \"[::1]:7946\"\n advertise = \"[::1%lo]:7946\"\n}", "5: gossip.advertise: "},
		{"a long address for clients", `client { advertise = "[::1%` + strings.Repeat("x", 128) + `]:7960" }`, "3: client.advertise: the client address"},
		{"NUL for a plugin", strings.Replace(sh, "{", `{`+"\n"+`args = ["\u0000"]`, 1), "3: plugin p: an argument or a variable has a NUL byte"},
		{"impatient", "timing { heartbeat = \"1ms\" }", `3: timing.heartbeat: option heartbeat = "1ms": expected a duration of at least 5ms`},
		{"commands too large", "group \"g\" {\n machine = \"builtin:kv\"\n limits { command_bytes = \"1GiB\" }\n}", `5: group "g": limits.command_bytes = 1073741824, expected 1 to`},
		{"timeouts that do not go together", "timing { election = \"1s\" }\ngroup \"g\" {\n machine = \"builtin:kv\"\n options = { heartbeat = \"5s\" }\n}", `4: group "g": election timeout of 1s`},
		{"batches below commands", "group \"g\" {\n machine = \"builtin:kv\"\n engine = \"vsr\"\n options = { batch_bytes = \"2000000\" }\n limits { command_bytes = \"4MiB\" }\n}", `3: group "g": option batch_bytes = 2000000`},
		{"no time", "backup {\n schedule = \"daily\"\n to = \"DIR\"\n}", `4: backup.schedule: "daily": expected minute, hour`},
		{"nowhere to put backups", "backup { schedule = \"@daily\" }", "3: backup.schedule: backup.to is not set"},
		{"no public key", "backup {\n schedule = \"@daily\"\n to = \"DIR\"\n recipients = [\"x\"]\n}", `6: backup.recipients: "x": expected the public key`},
		{"no keys for S3", "backup {\n schedule = \"@daily\"\n to = \"s3://b\"\n s3 { credentials_file = \"DIR/none\" }\n}", ""}, // only a warning: see TestMissingKeysForBackups
		{"no S3 server", "backup {\n schedule = \"@daily\"\n to = \"s3://b\"\n s3 { endpoint = \"host:9000\" }\n}", "5: backup.to: the S3 endpoint must be a URL"},
		{"open data directory", "data_dir = \"DIR/open\"", "2: data_dir: data directory DIR/open may be written by everyone"},
		{"data directory below a file", "data_dir = \"DIR/text/n1\"", "2: data_dir: make the data directory"},
		{"long data directory", "data_dir = \"DIR" + long + "\"", ""},
		{"long data directory with a plugin", "data_dir = \"DIR" + long + "\"\n" + sh, "2: data_dir: run directory DIR" + long + "/run: too long for the sockets"},
	} {
		if !strings.HasPrefix(c.text, "data_dir") {
			c.text = "data_dir = \"DIR/data\"\n" + c.text
		}
		conf, ps := configtext.Parse("node.hcl", []byte("name = \"n1\"\n"+strings.ReplaceAll(c.text, "DIR", dir)))
		err := append(ps, conf.Check(program.Known())...).Err()
		want := "node.hcl:" + strings.ReplaceAll(c.want, "DIR", dir)
		if err != nil && strings.Contains(err.Error(), "\nclient.") {
			t.Errorf("%s: the error is about a setting that is not in the file: %v", c.name, err)
		}
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v\nexpected %q", c.name, err, want)
		}
	}
}

func sumOfText(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	sum, err := filehash.SHA256(path)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}
