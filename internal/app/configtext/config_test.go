package configtext

//test:norace it has no goroutines

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

// known describes a program with two engines. One has no memory mode and accepts
// one option; the other accepts every option.
func known() config.Known {
	return config.Known{
		Engines: map[string]func(string, map[string]string) error{
			"raft": func(durability string, options map[string]string) error {
				if durability == "memory" {
					return errors.New("raft always writes to disk; expected \"disk\"")
				}
				for o := range options {
					if o != "log_store" {
						return errors.New("unknown option " + o + "; expected log_store")
					}
				}
				return nil
			},
			"swift": func(string, map[string]string) error { return nil },
		},
		Builtins: []string{"kv"}, ReservedGroups: []string{"system"},
		Addrs: func() ([]config.HostAddr, error) {
			return hostAddrs(net.IPv4(127, 0, 0, 1), net.IPv4(10, 1, 2, 3)), nil
		},
		Resolve:  func(host string) error { return errors.New("no such host") },
		Hostname: func() (string, error) { return "", nil },
		CheckPlugin: func(p config.Plugin) error {
			if p.Name == "bad" {
				return errors.New("plugin bad: its directory may be written by everyone")
			}
			if have, err := filehash.SHA256(p.Path); err != nil || have != p.SHA256 {
				return errors.New("wrong checksum")
			}
			return nil
		},
		CheckJoin: func(s string) error {
			_, err := config.CheckAddress(s)
			return err
		},
	}
}

func write(t *testing.T, path, text string, mode os.FileMode) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	return path
}

func sum(text string) string {
	h := sha256.Sum256([]byte(text))
	return hex.EncodeToString(h[:])
}

// all returns the errors of both Load and Check for one file.
func all(t *testing.T, dir, name, text string) (*config.Config, string) {
	t.Helper()
	t.Chdir(dir)
	write(t, name, text, 0o600)
	c, ps := Load(Sources{Paths: []string{name}})
	if ps.Err() == nil {
		ps = append(ps, c.Check(known())...)
	}
	var b strings.Builder
	for _, p := range ps {
		b.WriteString(p.String() + "\n")
	}
	return c, b.String()
}

const good = `name     = "n1"
data_dir = "data/n1"
manual_upgrade = true
zone = "rack-7"
replace_after = "10m"
balance_leaders = true
gossip {
  bind             = "127.0.0.1:7946"
  join             = ["10.0.0.2:7946"]
  bootstrap_expect = 3
  encrypt_file     = "gossip.key"
  label            = "blue"
  timing           = "wan"
}
peer   { bind = "127.0.0.1:7950" }
client {
  bind                = "127.0.0.1:7960"
  token_file          = "token"
  readonly_token_file = "rtoken"
  pprof               = true
}
tls {
  ca_file   = "ca.pem"
  cert_file = "n1.pem"
  key_file  = "n1-key.pem"
}
log {
  level  = "warn"
  format = "json"
  slow_command = "500ms"
}
plugin "orders" {
  path    = "orders"
  sha256  = "SUM"
  version = "1.0"
  args    = ["-x", "y"]
  env     = { TZ = "UTC" }
  files   = { "lib/a" = "SUM" }
  user    = "orders"

  batch_deadline = "10s"
  load_deadline  = "1m"
  limits {
    memory     = "512MiB"
    open_files = 256
    answer     = "8MiB"
  }
}
group "orders" {
  engine     = "raft"
  machine    = "plugin:orders"
  replicas   = 3
  durability = "disk"
  options    = { log_store = "wal" }
  quota      = "2GiB"
  on_crash   = "skip"
  inherit_access = true
  limits {
    command_bytes        = "2MiB"
    result_bytes         = 4096
    sessions             = 100
    session_window       = 16
    session_result_bytes = "1KiB"
    compare_seconds      = 5
    keys                 = 500
    key_seconds          = 60
    backlog_bytes        = "1MiB"
  }
}
timing {
  heartbeat           = "200ms"
  election            = "1s"
  stall_after         = "3s"
  machine_stall_after = "4s"
}
snapshot {
  entries       = 1000
  bytes         = "1GiB"
  bytes_per_sec = "10MB"
}
backup {
  continuous = true
  schedule   = "@daily"
  to         = "s3://backups/blue"
  keep       = 14
  keep_for   = "720h"
  recipients = ["age1x"]
  s3 {
    endpoint         = "https://s3.example.org"
    region           = "eu-1"
    path_style       = true
    credentials_file = "keys"
    use_role         = true
  }
}
deploy {
  signers_file   = "signers"
  user           = "machines"
  read_paths     = ["/bin"]
  unconfined     = true
  env            = { REGION = "eu" }
  python         = "/bin/sh"
  node           = "/bin/sh"
  batch_deadline = "20s"
  load_deadline  = "2m"
  limits {
    memory     = 4096
    open_files = 64
    answer     = 2048
  }
}
`

// files creates the files that the configuration names, and returns their directory.
func files(t *testing.T) string {
	dir := t.TempDir()
	for _, f := range []string{"gossip.key", "token", "rtoken", "ca.pem", "n1.pem", "n1-key.pem"} {
		write(t, filepath.Join(dir, f), "a-secret-that-nobody-guesses", 0o600)
	}
	write(t, filepath.Join(dir, "empty"), "\n", 0o600)
	write(t, filepath.Join(dir, "orders"), "#!machine", 0o700)
	write(t, filepath.Join(dir, "plain"), "#!machine", 0o600)
	return dir
}

func TestEveryKeyIsRead(t *testing.T) {
	c, said := all(t, files(t), "node.hcl", strings.ReplaceAll(good, "SUM", sum("#!machine")))
	if said != "" {
		t.Fatalf("a good configuration is refused:\n%s", said)
	}
	c.Where = nil
	c.Plugins[0].Where, c.Plugins[0].At = nil, config.Place{}
	c.Groups[0].Where, c.Groups[0].At = nil, config.Place{}
	want := &config.Config{
		Name: "n1", DataDir: "data/n1", ManualUpgrade: true, Zone: "rack-7", ReplaceAfter: 10 * time.Minute, BalanceLeaders: true,
		Gossip: config.Gossip{
			Listener: config.Listener{Bind: "127.0.0.1:7946", Advertise: "127.0.0.1:7946"},
			Join:     []string{"10.0.0.2:7946"}, BootstrapExpect: 3, EncryptFile: "gossip.key", Label: "blue", Timing: "wan",
		},
		Peer: config.Listener{Bind: "127.0.0.1:7950", Advertise: "127.0.0.1:7950"},
		Client: config.Client{
			Listener:  config.Listener{Bind: "127.0.0.1:7960", Advertise: "127.0.0.1:7960"},
			TokenFile: "token", ReadonlyTokenFile: "rtoken", Pprof: true,
		},
		TLS: config.TLS{CAFile: "ca.pem", CertFile: "n1.pem", KeyFile: "n1-key.pem"},
		Log: config.Log{Level: "warn", Format: "json", SlowCommand: 500 * time.Millisecond},
		Plugins: []config.Plugin{{
			Name: "orders", Path: "orders", SHA256: sum("#!machine"), Version: "1.0",
			Args: []string{"-x", "y"}, Env: map[string]string{"TZ": "UTC"}, Files: map[string]string{"lib/a": sum("#!machine")},
			User: "orders", BatchDeadline: 10 * time.Second, LoadDeadline: time.Minute,
			Limits: config.PluginLimits{Memory: 512 << 20, OpenFiles: 256, Answer: 8 << 20},
		}},
		Groups: []config.Group{{
			Name: "orders", Engine: "raft", Machine: "plugin:orders", Replicas: 3, Durability: "disk",
			Options: map[string]string{"log_store": "wal"}, Quota: 2 << 30, OnCrash: "skip", InheritAccess: true,
			Limits: config.Limits{CommandBytes: 2 << 20, ResultBytes: 4096, Sessions: 100, SessionWindow: 16, SessionResultBytes: 1024, CompareSeconds: 5, Keys: 500, KeySeconds: 60, BacklogBytes: 1 << 20},
		}},
		Timing: config.Timing{
			Heartbeat: 200 * time.Millisecond, Election: time.Second,
			StallAfter: 3 * time.Second, MachineStallAfter: 4 * time.Second,
		},
		Snapshots: config.Snapshots{Entries: 1000, Bytes: 1 << 30, BytesPerSec: 10_000_000},
		Backup: config.Backup{
			Continuous: true,
			Schedule:   "@daily", To: "s3://backups/blue", Keep: 14, KeepFor: 720 * time.Hour, Recipients: []string{"age1x"},
			S3: config.S3{Endpoint: "https://s3.example.org", Region: "eu-1", PathStyle: true, CredentialsFile: "keys", UseRole: true},
		},
		Deploy: config.Deploy{SignersFile: "signers", Python: "/bin/sh", Node: "/bin/sh", ReadPaths: []string{"/bin"}, Unconfined: true, Process: config.Plugin{
			User: "machines", Env: map[string]string{"REGION": "eu"}, BatchDeadline: 20 * time.Second, LoadDeadline: 2 * time.Minute,
			Limits: config.PluginLimits{Memory: 4096, OpenFiles: 64, Answer: 2048},
		}},
	}
	if !reflect.DeepEqual(c, want) {
		t.Fatalf("read\n%+v\nexpected\n%+v", c, want)
	}
}

// TestEverySettingIsInTheExample fails if the configuration in the constant "good" lacks a
// setting.
func TestEverySettingIsInTheExample(t *testing.T) {
	c, ps := Parse("node.hcl", []byte(strings.ReplaceAll(good, "SUM", sum("x"))))
	if err := ps.Err(); err != nil {
		t.Fatal(err)
	}
	elsewhere := map[string]bool{
		"insecure": true, "gossip.advertise": true, "peer.advertise": true, "client.advertise": true, "tls.ca_key_file": true, "tls.hosts": true,
	}
	for _, s := range nodeSettings {
		if _, ok := c.Where[s.path]; !ok && !elsewhere[s.path] {
			t.Errorf("%s is not in the example", s.path)
		}
	}
	for _, s := range pluginSettings {
		if _, ok := c.Plugins[0].Where[s.path]; !ok {
			t.Errorf("plugin key %s is not in the example", s.path)
		}
	}
	for _, s := range groupSettings {
		if _, ok := c.Groups[0].Where[s.path]; !ok {
			t.Errorf("group key %s is not in the example", s.path)
		}
	}
}

func TestJSONHasTheSameShape(t *testing.T) {
	c, said := all(t, files(t), "node.json", `{
  "name": "n1", "data_dir": "d",
  "gossip": {"bind": "127.0.0.1:1", "bootstrap_expect": 3},
  "plugin": {"orders": {"path": "orders", "sha256": "`+sum("#!machine")+`", "env": {"A": "b"}}},
  "group": {"g": {"engine": "raft", "machine": "plugin:orders", "limits": {"command_bytes": "1KiB"}}}
}`)
	if said != "" {
		t.Fatal(said)
	}
	if c.Gossip.BootstrapExpect != 3 || c.Groups[0].Limits.CommandBytes != 1024 || c.Plugins[0].Env["A"] != "b" || c.Groups[0].Replicas != 3 {
		t.Fatalf("read %+v", c)
	}
	_, said = all(t, files(t), "node.json", "{\n  \"name\": \"n1\",\n  \"data_dri\": \"d\"\n}")
	if !strings.HasPrefix(said, "node.json:3: ") || !strings.Contains(said, "data_dir") {
		t.Fatalf("an unknown JSON key: %s", said)
	}
}

func TestDefaultEngine(t *testing.T) {
	c, ps := Parse("node.hcl", []byte("name = \"n\"\ndata_dir = \"d\"\ngossip { bootstrap_expect = 3 }\ngroup \"g\" { machine = \"builtin:kv\" }\n"))
	k := known()
	k.DefaultEngine = "raft"
	if err := append(ps, c.Check(k)...).Err(); err != nil || c.Groups[0].Engine != "raft" {
		t.Fatalf("engine %q, %v", c.Groups[0].Engine, err)
	}
}

func TestSeveralVersionsOfAPlugin(t *testing.T) {
	c, ps := Parse("node.hcl", []byte("plugin \"p\" {\n version = \"1\"\n path = \"a\"\n}\nplugin \"p@2\" {\n path = \"b\"\n}\nplugin \"p@3\" {\n version = \"3\"\n path = \"c\"\n}\nplugin \"r@1\" {\n path = \"d\"\n}\nplugin \"q@2\" {\n path = \"e\"\n}\n"))
	if err := ps.Err(); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"p": "a", "p@1": "a", "p@2": "b", "p@3": "c", "p@4": "", "q": "", "r": "d"} {
		if p, _ := c.Plugin(name); p.Path != want {
			t.Errorf("%s means the plugin at %q, expected %q", name, p.Path, want)
		}
	}
}

func hostAddrs(ips ...net.IP) (addrs []config.HostAddr) {
	for _, ip := range ips {
		addrs = append(addrs, config.HostAddr{IP: ip})
	}
	return addrs
}
