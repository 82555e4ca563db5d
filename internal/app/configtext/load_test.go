package configtext

import (
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"

	"github.com/diarchy/diarchy/internal/app/config"
)

func TestFileEncodings(t *testing.T) {
	const hcl, object = "name = \"n1\"\nlog {\n  level = \"warn\"\n}\n", `{"name": "n1", "log": {"level": "warn"}}`
	for file, text := range map[string]string{
		"mark.hcl": "\ufeff" + hcl, "windows.HCL": strings.ReplaceAll(hcl, "\n", "\r\n"),
		"mark.json": "\ufeff" + object, "upper.JSON": object, "node.json.txt": "\n" + object,
	} {
		c, ps := Load(Sources{Paths: []string{write(t, filepath.Join(t.TempDir(), file), text, 0o600)}})
		if ps.Err() != nil || c.Name != "n1" || c.Log.Level != "warn" {
			t.Errorf("%s: %v, read %+v", file, ps, c)
		}
	}
	_, ps := Parse("latin1.json", []byte("{\"name\":\n\"B\xfcro\"}"))
	if err := ps.Err(); err == nil || err.Error() != "latin1.json:2: is not UTF-8: save the file as UTF-8" {
		t.Errorf("another encoding: %v", err)
	}
}

func TestFilesMergeInLexicalOrder(t *testing.T) {
	dir := files(t)
	conf := filepath.Join(dir, "conf")
	if err := os.Mkdir(conf, 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(conf, "b.hcl"), "name = \"second\"\ngossip { join = [\"10.0.0.2:1\"] }\n", 0o600)
	write(t, filepath.Join(conf, "a.hcl"), "name = \"first\"\ndata_dir = \"d\"\ngossip { bootstrap_expect = 3 }\n", 0o600)
	write(t, filepath.Join(conf, "c.JSON"), `{"group": {"g": {"engine": "raft", "machine": "builtin:kv"}}}`, 0o600)
	for _, left := range []string{"notes.txt", "a.hcl~", "#a.hcl#", "a.hcl.bak", ".a.hcl.swp", "._a.hcl", ".c.json"} {
		write(t, filepath.Join(conf, left), "\x00not configuration", 0o600)
	}
	if err := os.Symlink("me@host.4711:1700000000", filepath.Join(conf, ".#a.hcl")); err != nil { // Emacs creates such a link while a file is open
		t.Fatal(err)
	}
	c, ps := Load(Sources{Paths: []string{conf}})
	if err := ps.Err(); err != nil {
		t.Fatal(err)
	}
	if c.Name != "second" || c.DataDir != "d" || c.Gossip.BootstrapExpect != 3 || len(c.Gossip.Join) != 1 || len(c.Groups) != 1 {
		t.Fatalf("merged %+v", c)
	}
	write(t, filepath.Join(conf, "d.hcl"), "\ngroup \"g\" {}\n", 0o600)
	_, ps = Load(Sources{Paths: []string{conf}})
	if err := ps.Err(); err == nil || !strings.Contains(err.Error(), "d.hcl:2: group \"g\" already exists at "+filepath.Join(conf, "c.JSON")+":1") {
		t.Fatalf("a group in two files: %v", err)
	}
}

func TestEnvironmentAndFlagsOverride(t *testing.T) {
	dir := files(t)
	file := write(t, filepath.Join(dir, "node.hcl"), "name = \"file\"\ndata_dir = \"file\"\nlog { level = \"info\" }\n", 0o600)
	src := Sources{
		Paths:   []string{file},
		Environ: []string{"DIARCHY_NAME=env", "DIARCHY_DATA_DIR=env", "DIARCHY_GOSSIP_JOIN=a:1,b:2", "DIARCHY_ADDR=x", "DIARCHY_COLOUR=x", "OTHER=1"},
		Known:   []string{"DIARCHY_ADDR"},
		Flags:   map[string]string{"name": "flag", "gossip-bootstrap-expect": "5", "insecure": "true"},
	}
	c, ps := Load(src)
	if err := ps.Err(); err != nil {
		t.Fatal(err)
	}
	if c.Name != "flag" || c.DataDir != "env" || len(c.Gossip.Join) != 2 || c.Gossip.BootstrapExpect != 5 || !c.Insecure || c.Log.Level != "info" {
		t.Fatalf("overridden to %+v", c)
	}
	if len(ps) != 1 || !strings.Contains(ps[0].String(), "environment DIARCHY_COLOUR: warning: no setting has this name") {
		t.Fatalf("a variable that nothing reads: %v", ps)
	}
	src.Environ, src.Flags = []string{"DIARCHY_GOSSIP_BOOTSTRAP_EXPECT=many"}, map[string]string{"insecure": "perhaps", "peer-bind": "nowhere"}
	c, ps = Load(src)
	ps = append(ps, c.Check(known())...)
	for _, want := range []string{
		"environment DIARCHY_GOSSIP_BOOTSTRAP_EXPECT: many: expected a whole number",
		`flag --insecure: "perhaps": expected true or false`,
		`flag --peer-bind: peer.bind = "nowhere": the port is missing`,
	} {
		if err := ps.Err(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("said:\n%v\nexpected:\n%s", err, want)
		}
	}
}

func TestFilesThatCannotBeRead(t *testing.T) {
	dir := files(t)
	empty := filepath.Join(dir, "conf")
	if err := os.Mkdir(empty, 0o700); err != nil {
		t.Fatal(err)
	}
	big := write(t, filepath.Join(dir, "big.hcl"), strings.Repeat("#", fileBytesMax+1), 0o600)
	for path, want := range map[string]string{
		filepath.Join(dir, "none.hcl"): "no such file or directory; expected an HCL or JSON file",
		empty:                          "holds no *.hcl or *.json file",
		big:                            "is over the limit",
	} {
		if _, ps := Load(Sources{Paths: []string{path}}); ps.Err() == nil || !strings.Contains(ps.Err().Error(), want) {
			t.Errorf("%s: %v, expected %s", path, ps.Err(), want)
		}
	}
}

// TestDeepNesting: the parser recurses, so deeply nested input could exhaust the stack. A
// check counts brackets, but the last cases have no brackets, or close them inside
// strings. Only the limit of the file's size stops these cases. The test uses a sixteenth
// of that size and of the stack, because filling the whole stack takes half a minute.
func TestDeepNesting(t *testing.T) {
	const length = fileBytesMax / 16
	if !race.Enabled { // the race detector needs more stack
		old := debug.SetMaxStack(1_000_000_000 / 16)
		defer debug.SetMaxStack(old)
	}
	for _, opening := range []string{"[", "{", "(", "${", "\"${", "a{\n", "!", "-", "a?", "[\"]\",", "{a=\"}\",b="} {
		text := "name = " + strings.Repeat(opening, length/len(opening))
		if _, ps := Parse("node.hcl", []byte(text)); ps.Err() == nil {
			t.Errorf("%q nested without end is taken", opening)
		}
		if _, ps := Parse("node.json", []byte(text[7:])); ps.Err() == nil {
			t.Errorf("%q nested without end is taken as JSON", opening)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("node.hcl", []byte(good))
	f.Add("node.json", []byte(`{"name": "n1", "group": {"g": {"engine": "raft"}}, "plugin": [{"p": {}}]}`))
	f.Add("node.hcl", []byte("name = \"${1}\"\ngroup \"g\" {\n limits { command_bytes = 1e999 }\n}"))
	f.Add("node.json", []byte(`{"gossip": [{"join": [null, 1, "a"]}], "insecure": "${true}"}`))
	f.Fuzz(func(t *testing.T, name string, text []byte) {
		if !strings.HasSuffix(name, ".json") {
			name = "node.hcl"
		}
		c, ps := Parse(name, text)
		if ps.Err() != nil {
			return
		}
		k := known()
		k.Addrs = func() ([]config.HostAddr, error) { return nil, nil }
		for _, p := range c.Plugins {
			if p.Path != "" {
				return // without Check, which would read any file that the fuzzer names
			}
		}
		if s := c.Client.TokenFile + c.Client.ReadonlyTokenFile + c.Gossip.EncryptFile + c.TLS.CAFile + c.TLS.CertFile + c.TLS.KeyFile; s != "" {
			return
		}
		if err := c.Check(k).Err(); err != nil && strings.TrimSpace(err.Error()) == "" {
			t.Fatal("refused without a word")
		}
	})
}

func TestNameDefaultsToTheMachines(t *testing.T) {
	k := known()
	for hostname, want := range map[string]string{"diarchy-0": "diarchy-0", "a b": ""} {
		c, _ := Parse("node.hcl", []byte("data_dir = \"d\"\ngossip { bootstrap_expect = 1 }\n"))
		k.Hostname = func() (string, error) { return hostname, nil }
		if err := c.Check(k).Err(); c.Name != want || (err == nil) != (want != "") {
			t.Errorf("on machine %q: name %q, %v", hostname, c.Name, err)
		}
	}
}

func TestBrokenJSONNamesOnlyTheCause(t *testing.T) {
	if _, ps := Parse("n.json", []byte("{\n\"name\": \"n1\",\n}")); len(ps) != 1 || !strings.Contains(ps[0].Message, "Trailing comma") {
		t.Error(ps)
	}
}

func TestListsInVariablesMayHaveSpaces(t *testing.T) {
	if c, _ := Load(Sources{Environ: []string{"DIARCHY_GOSSIP_JOIN=a:1, b:2"}}); strings.Join(c.Gossip.Join, "|") != "a:1|b:2" {
		t.Errorf("%q", c.Gossip.Join)
	}
}

func TestAnEmptyVariableKeepsTheZone(t *testing.T) {
	file := write(t, filepath.Join(files(t), "node.hcl"), "zone = \"file\"\n", 0o600)
	for value, want := range map[string]string{"": "file", "env": "env"} {
		if c, ps := Load(Sources{Paths: []string{file}, Environ: []string{"DIARCHY_ZONE=" + value}}); c.Zone != want || len(ps) > 0 {
			t.Errorf("with %q the zone is %q, want %q; problems: %v", value, c.Zone, want, ps)
		}
	}
}

func TestMisspeltVariableIsRefused(t *testing.T) {
	for name, meant := range map[string]string{
		"DIARCHY_BACKUP_RECIPIENT":       "DIARCHY_BACKUP_RECIPIENTS",
		"DIARCHY_BACKUP_RECIPIENTS_FILE": "DIARCHY_BACKUP_RECIPIENTS",
		"DIARCHY_BACKUP_CONTINOUS":       "DIARCHY_BACKUP_CONTINUOUS",
		"DIARCHY_CLIENT_TOKEN":           "DIARCHY_CLIENT_TOKEN_FILE",
		"DIARCHY_CLIENT_TOKENFILE":       "DIARCHY_CLIENT_TOKEN_FILE",
		"DIARCHY_CLIENT_TOKENS_FILE":     "DIARCHY_CLIENT_TOKEN_FILE",
		"DIARCHY_DATADIR":                "DIARCHY_DATA_DIR",
		"DIARCHY_GOSSIP_ENCRYPT":         "", // a flag gives that setting
		"DIARCHY_HOME":                   "",
		"DIARCHY_BACKUP_DIR":             "",
		"DIARCHY_PORT":                   "", // Kubernetes sets these for services
		"DIARCHY_CLIENT_PORT":            "",
		"DIARCHY_PEER_SERVICE_HOST":      "",
	} {
		_, ps := Load(Sources{Environ: []string{name + "=x"}, Flags: map[string]string{"gossip-encrypt-file": "gossip.key"}})
		if len(ps) != 1 || ps[0].Warning != (meant == "") || !strings.Contains(ps[0].Message, meant) {
			t.Errorf("%s, which means %q: %v", name, meant, ps)
		}
	}
}
