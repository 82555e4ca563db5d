//go:build unix

package agent

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"filippo.io/age"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// These configurations started with earlier releases, so they must still start.
func TestWhatIsUnwiseGetsAWarning(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"key": discovery.Keygen(), "both": discovery.Keygen() + "\nplain", "short": "secret", "comment": "# put the token here",
		"remark": newToken + " # ann's", "public": discovery.Keygen(), "shared": newToken, "node.json": "",
		"s3": "[default]\naws_access_key_id = a\naws_secret_access_key = b",
	} {
		write(t, dir+"/"+name, text)
	}
	classic, err1 := age.GenerateX25519Identity()
	hybrid, err2 := age.GenerateHybridIdentity()
	if err := errors.Join(err1, err2, os.Chmod(dir+"/public", 0o604), os.Chmod(dir+"/shared", 0o640)); err != nil {
		t.Fatal(err)
	}
	const open = "bind = \"0.0.0.0:7946\"\nadvertise = \"127.0.0.1:7946\"\n"
	const daily = "backup {\nschedule = \"@daily\"\n"
	plugin := fmt.Sprintf("client { token_file = \"DIR/key\" }\nplugin \"p\" {\npath = \"DIR/p\"\nsha256 = %q\n}", sumOfText(t, dir+"/p", "#!/bin/sh\n"))
	for _, c := range []struct{ gossip, text, want string }{
		{open + `encrypt_file = "DIR/key"`, `client { token_file = "DIR/shared" }`, ""},
		{open, "insecure = true", "is beyond loopback without gossip.encrypt_file"},
		{open + `encrypt_file = "DIR/both"`, "", `it has the line "plain"`},
		{`encrypt_file = "DIR/public"`, "", `gossip.encrypt_file = "DIR/public" is open to every user`},
		{"", `client { token_file = "DIR/public" }`, `client.token_file = "DIR/public" is open to every user`},
		{"", `client { token_file = "DIR/short" }`, "fewer than 16 characters"},
		{"", `client { token_file = "DIR/comment" }`, "lets nobody in"},
		{"", `client { token_file = "DIR/remark" }`, "the whole line is the token"},
		{"", daily + "to = \"s3://b\"\ns3 { credentials_file = \"DIR/s3\" }\n}", "every backup will fail"},
		{"", daily + fmt.Sprintf("to = \"DIR\"\nrecipients = [%q, %q]\n}", classic.Recipient(), hybrid.Recipient()), "every backup will fail"},
		{"", plugin, map[bool]string{true: `plugin "p" runs as root`}[os.Geteuid() == 0]},
	} {
		text := "name = \"n1\"\ndata_dir = \"DIR/d\"\ngossip {\nbootstrap_expect = 1\n" + c.gossip + "\n}\n" + c.text
		conf, ps := configtext.Parse("node.hcl", []byte(strings.ReplaceAll(text, "DIR", dir)))
		known := program.Known()
		if len(conf.Plugins) > 0 {
			known.Checks = nil // the directory's name is too long for sockets
		}
		ps = append(ps, conf.Check(known)...)
		if ps.Err() != nil || len(ps) != min(1, len(c.want)) || !strings.Contains(fmt.Sprint(ps), strings.ReplaceAll(c.want, "DIR", dir)) {
			t.Errorf("%s %s: %v\nexpected %q", c.gossip, c.text, ps, c.want)
		}
	}
	conf, _ := configtext.Parse("node.hcl", fmt.Appendf(nil, "name = \"n1\"\nzone = \"rack 1\"\ndata_dir = %q", dir))
	if ps := conf.Check(config.Known{}); ps.Err() != nil || !strings.Contains(fmt.Sprint(ps), "is refused by the cluster") {
		t.Errorf("an invalid zone of an existing node: %v", ps)
	}
}

func TestMissingProtectionStopsTheStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	refusal := func(environ ...string) string {
		conf, ps := configtext.Load(configtext.Sources{Environ: append(environ, "DIARCHY_NAME=n1", "DIARCHY_DATA_DIR="+dir+"/d")})
		return fmt.Sprint(append(ps, conf.Check(program.Known())...).Err())
	}
	for _, name := range strings.Fields("CLIENT_TOKEN_FILE CLIENT_READONLY_TOKEN_FILE GOSSIP_ENCRYPT_FILE TLS_CA_FILE TLS_CERT_FILE " +
		"TLS_KEY_FILE TLS_CA_KEY_FILE BACKUP_S3_CREDENTIALS_FILE BACKUP_RECIPIENTS") {
		if got := refusal("DIARCHY_" + name + "="); !strings.Contains(got, "is empty") || !strings.Contains(got, name) {
			t.Errorf("an empty %s: %s", name, got)
		}
	}
	plain := "DIARCHY_GOSSIP_ENCRYPT_FILE=" + write(t, dir+"/plain", discovery.Plain)
	for _, c := range []struct {
		environ []string
		want    string
	}{
		{nil, "without gossip.encrypt_file"}, {[]string{plain}, "has only the line"}, {[]string{plain, "DIARCHY_INSECURE=true"}, "<nil>"},
	} {
		if got := refusal(append(c.environ, "DIARCHY_GOSSIP_BIND=0.0.0.0:7946", "DIARCHY_GOSSIP_ADVERTISE=127.0.0.1:7946")...); !strings.Contains(got, c.want) {
			t.Errorf("gossip beyond loopback with %v: %s", c.environ, got)
		}
	}
}

func TestSecretThatEveryUserCanReadStopsTheStart(t *testing.T) {
	dir, err := os.MkdirTemp("/tmp", "public") // TMPDIR may be private
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	file, link := write(t, dir+"/token", newToken), t.TempDir()+"/link"
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		dir, file os.FileMode
		starts    bool
	}{{0o755, 0o644, false}, {0o711, 0o602, false}, {0o755, 0o640, true}, {0o750, 0o644, true}} {
		if err := errors.Join(os.Chmod(dir, c.dir), os.Chmod(file, c.file)); err != nil {
			t.Fatal(err)
		}
		conf, _ := configtext.Parse("node.hcl", fmt.Appendf(nil, "name = \"n1\"\ndata_dir = %q\nclient { token_file = %q }", dir+"/d", link))
		if err := conf.Check(config.Known{}).Err(); (err == nil) != c.starts || err != nil && !strings.Contains(err.Error(), "chmod") {
			t.Errorf("mode %s in a directory of mode %s: %v", c.file, c.dir, err)
		}
	}
}

func TestSignersFileStopsNoNode(t *testing.T) {
	dir := t.TempDir()
	for file, want := range map[string]string{write(t, dir+"/signers", "nonsense"): "ignored line 1", dir: "until it can read"} {
		conf, _ := configtext.Parse("node.hcl", fmt.Appendf(nil, "name = \"n1\"\ndata_dir = %q\ndeploy { signers_file = %q }", dir+"/d", file))
		if ps := conf.Check(program.Known()); ps.Err() != nil || !strings.Contains(fmt.Sprint(ps), want) {
			t.Errorf("%v\nexpected a warning with %q", ps, want)
		}
	}
}

func TestACommentLetsNobodyIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := write(t, t.TempDir()+"/token", "#"+oldToken)
		_, send := alone(t, fmt.Sprintf("client { token_file = %q }", file))
		ask := func(token string) int {
			return statusOn(t, send("GET /v1/groups HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer "+token+"\r\n\r\n"))
		}
		for _, token := range []string{"", oldToken, "#" + oldToken} {
			if status := ask(token); status != http.StatusUnauthorized {
				t.Errorf("%q gets %d", token, status)
			}
		}
		write(t, file, newToken)
		eventually.True(t, "the first token works", func() bool { return ask(newToken) == http.StatusOK })
	})
}

func TestTheLogAndTheDebugBundleHideSecrets(t *testing.T) {
	const password = "open-sesame"
	o := optionsOfCluster(t, 1)[0]
	url := "https://ann:" + password + "@s3.invalid"
	o.Config.Backup.S3.Endpoint = url
	o.Config.Secrets.Add(url)
	log, err := os.Create(t.TempDir() + "/log")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	o.Log = log
	a := start(t, o)
	a.Logger().Warn("no answer", "from", url)
	files := a.debugFiles()
	if files["log"], err = os.ReadFile(log.Name()); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"log", "log.jsonl", "config.txt"} {
		if text := string(files[name]); strings.Contains(text, password) || !strings.Contains(text, display.Hidden) {
			t.Errorf("%s:\n%s", name, text)
		}
	}
}

func TestValidateChecksTheProtocolOfTraces(t *testing.T) {
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://traces.invalid")
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	conf, _ := configtext.Parse("node.hcl", fmt.Appendf(nil, "name = \"n1\"\ndata_dir = %q", t.TempDir()))
	if err := conf.Check(program.Known()).Err(); err == nil || !strings.Contains(err.Error(), "use http/protobuf") {
		t.Error(err)
	}
}
