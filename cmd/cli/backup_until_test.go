//go:build unix

package cli

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	agekey "filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestRestoreUntilRefusesWrongArguments(t *testing.T) {
	t.Parallel()
	place := t.TempDir()
	for args, want := range map[string]string{
		"--until 2027-01-05T14:31:00": "with its zone, such as 2026-01-31T12:00:00Z",
		"--until=":                    "--until is empty",
		"--as other":                  "--as needs --until",
		"--line 3fa2c1d1":             "--line needs --until",
		"--until latest":              "has no continuous backup",
	} {
		if out, code := diarchy(t, append([]string{"backup", "restore", place}, strings.Fields(args)...)...); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d\n%s", args, code, out)
		}
	}
}

// localS3 returns a backup block for a server that breaks all connections while the flag is set, and the file with the key.
func localS3(t *testing.T, dir string, away *atomic.Bool) (block, keyFile string) {
	backend := s3mem.New()
	key, err := agekey.GenerateX25519Identity()
	if err != nil || backend.CreateBucket("backups") != nil {
		t.Fatal("no key or no bucket", err)
	}
	s3 := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if away.Load() {
			panic(http.ErrAbortHandler)
		}
		if r.ContentLength < 0 { // as rclone's server does
			http.Error(w, "MissingContentLength", http.StatusLengthRequired)
			return
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return fmt.Sprintf("backup {\n schedule = \"@yearly\"\n to = \"s3://backups/prod\"\n continuous = true\n recipients = [%q]\n"+
		" s3 {\n endpoint = %q\n region = \"here\"\n path_style = true\n credentials_file = %q\n }\n}\n",
		key.Recipient(), server.URL, write(t, dir+"/credentials", "[default]\naws_access_key_id = one\naws_secret_access_key = two\n")), write(t, dir+"/key.txt", key.String())
}

// bankPlugin builds the example that keeps its state on disk, and returns its block.
func bankPlugin(t *testing.T, dir string) string {
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir+"/bank", "../../examples/ondisk").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	program, err := os.ReadFile(dir + "/bank")
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("plugin \"bank\" {\n path = %q\n sha256 = \"%x\"\n}\n", dir+"/bank", sha256.Sum256(program))
}

// A continuousSite has clusters, one after the other, with a continuous backup in a local S3 server.
type continuousSite struct {
	t                  *testing.T
	dir, blocks, key   string
	away               atomic.Bool
	cluster            *dev.Cluster
	loads              map[string]*load
	firstNode, address string
}

func (s *continuousSite) start(name, groups string) {
	if err := os.Mkdir(s.dir+"/"+name, 0o700); err != nil {
		s.t.Fatal(err)
	}
	s.cluster = newAgents(s.t, dev.ClusterConfig{Binary: binary, Dir: s.dir + "/" + name, Nodes: 3, Blocks: steady + s.blocks + groups, OwnTimeouts: true, AnyPorts: true})
	if err := s.cluster.Start(eventually.Context(s.t)); err != nil {
		s.t.Fatal(err)
	}
	s.firstNode, s.address = s.cluster.Nodes[0].Config, s.cluster.Nodes[0].ClientAddr()
}

// backup runs a command on the backups, and decodes what it prints last.
func (s *continuousSite) backup(into any, args ...string) {
	s.t.Helper()
	out := must(s.t, append([]string{"backup", "-c", s.firstNode, "--addr", s.address, "-o", "json"}, args...)...)
	if err := json.Unmarshal([]byte(out[strings.Index(out, "["):]), into); err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
}

// awaitArchive waits until the store has what was acknowledged, without a gap.
func (s *continuousSite) awaitArchive() {
	want := map[string]uint64{"bank": 2}
	for g, l := range s.loads {
		want[g] = l.last()
	}
	s.awaitCommands(want)
}

func (s *continuousSite) awaitCommands(want map[string]uint64) {
	eventually.True(s.t, "the store has the commands", func() bool {
		var spans []archive.Span
		s.backup(&spans, "list", "--continuous")
		for _, span := range spans {
			if span.Then != "" {
				s.t.Fatalf("%+v", spans)
			} else if span.LastCommand >= want[span.Group] {
				delete(want, span.Group)
			}
		}
		time.Sleep(time.Second) // each look is a process
		return len(want) == 0
	})
}

func (s *continuousSite) deposit(group string, amount int) string {
	s.t.Helper()
	r, err := clientOf(s.t, s.cluster).Group(group).Propose(s.t.Context(), fmt.Appendf(nil, `{"account":"ann","amount":%d}`, amount))
	if err != nil {
		s.t.Fatal(err)
	}
	return string(r.Value)
}

// loseTheStore lasts until a node has given up an upload. A group changes its leader meanwhile.
func (s *continuousSite) loseTheStore() {
	s.away.Store(true)
	defer s.away.Store(false)
	eventually.True(s.t, "a node says that the store is away", func() bool {
		s.loads["orders"].more(s.t, 20)
		return slices.ContainsFunc(s.cluster.Nodes, func(n *dev.Node) bool { return strings.Contains(n.LastLines(200), "the continuous backup fails") })
	})
	must(s.t, "group", "transfer", "ledger", "--addr", s.address)
	s.loads["ledger"].more(s.t, 200)
}

// TestBackToAnySecond follows docs/operating/continuous-backup.md, under load.
func TestBackToAnySecond_long(t *testing.T) {
	t.Parallel()
	s := &continuousSite{t: t, dir: tempHere(t), loads: map[string]*load{}}
	s.blocks, s.key = localS3(t, s.dir, &s.away)
	s.blocks += bankPlugin(t, s.dir) + "snapshot {\n entries = 200\n}\n"
	s.start("a", ordersGroup("raft")+strings.ReplaceAll(ordersGroup("vsr"), "orders", "ledger")+strings.NewReplacer("orders", "bank", "builtin:kv", "plugin:bank").Replace(ordersGroup("vsr")))
	s.deposit("bank", 5)
	before := time.Now().Format(time.RFC3339Nano)
	s.deposit("bank", 1000)
	s.awaitArchive()
	for _, g := range []string{"orders", "ledger"} {
		s.loads[g] = startLoad(t, clientOf(t, s.cluster).Group(g))
	}
	s.loseTheStore()
	s.awaitArchive()

	var out []backup.Outcome
	s.backup(&out, "restore", "-i", s.key, "--group", "bank", "--until", before, "--as", "bank-before")
	if got := s.deposit("bank-before", 1); out[0].Number != 1 || !strings.Contains(got, `"balance":6`) {
		t.Errorf("%+v: %s", out, got)
	}
	if s.backup(&out, "verify", "-i", s.key, "--group", "orders"); out[0].Result != backup.Verified || out[0].Played.Agreed == 0 {
		t.Errorf("%+v", out)
	}
	if out := must(t, "plugin", "replay", "s3://backups/prod", s.dir+"/bank", "-c", s.firstNode, "-i", s.key, "--group", "bank", "--until", "2"); !strings.Contains(out, "1005") {
		t.Error(out)
	}
	s.awaitCommands(map[string]uint64{"bank-before": 2}) // or the loss may come before the restored state is in the store

	for _, l := range s.loads {
		l.more(t, 300)
		l.stop()
	}
	s.cluster.Kill()
	lostAt := time.Now()
	if err := os.RemoveAll(s.dir + "/a"); err != nil {
		t.Fatal(err)
	}
	s.start("b", "")
	s.backup(&out, "restore", "-i", s.key, "--until", "latest")
	for _, g := range out {
		if l := s.loads[g.Name]; l != nil {
			s.checkLoss(l, clientOf(t, s.cluster).Group(g.Name), g, lostAt)
			delete(s.loads, g.Name)
		}
	}
	if got := s.deposit("bank", 1); len(s.loads) != 0 || !strings.Contains(got, `"balance":1006`) {
		t.Errorf("%+v: %s", out, got)
	}
}

// checkLoss allows three times the usual loss, for a busy computer.
func (s *continuousSite) checkLoss(l *load, g *client.Group, restored backup.Outcome, lostAt time.Time) {
	l.all.Wait()
	all, lost := len(l.acked), lostAt.Sub(time.Unix(0, restored.Played.Time))
	maps.DeleteFunc(l.acked, func(_ string, number uint64) bool { return number > restored.Number })
	if s.t.Logf("%s lacks %d of %d writes, those of the last %v", restored.Name, all-len(l.acked), all, lost); lost > 30*time.Second {
		s.t.Error("that is too much")
	}
	l.verify(s.t, g)
}

func TestALineIsChosenAfterAFork_long(t *testing.T) {
	t.Parallel()
	place := t.TempDir()
	s := &continuousSite{t: t, dir: t.TempDir(), blocks: fmt.Sprintf("backup {\n schedule = \"@yearly\"\n to = %q\n continuous = true\n}\n", place)}
	s.start("real", ordersGroup("raft"))
	put := func(value string) {
		eventually.True(t, "the group takes a command", func() bool {
			_, code := diarchy(t, "kv", "put", "-g", "orders", "--addr", s.address, "owner", value)
			return code == 0
		})
	}
	put("first")
	s.awaitCommands(map[string]uint64{"orders": 1})
	log, _ := filepath.Glob(place + "/continuous/*/groups/orders_*/log")
	write(t, log[0]+"/00000000001000000000-1000000-1-0-0", "of a copy")
	put("second")
	var choices []archive.Choice
	restore := []string{"backup", "restore", place, "--addr", s.address, "--group", "orders", "--until", "latest", "--as", "again"}
	eventually.True(t, "the new line has a state", func() bool {
		time.Sleep(time.Second) // each look is a process
		states, _ := filepath.Glob(place + "/continuous/*/groups/orders_*.*/states/*")
		return len(states) > 0
	})
	for args, want := range map[string]string{"": "could be in several lines. Add --line", "--line 0": "has no line"} {
		if out, code := diarchy(t, append(restore, strings.Fields(args)...)...); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%s: exit code %d\n%s", args, code, out)
		}
	}
	eventually.True(t, "the line is chosen", func() bool {
		out, code := diarchy(t, "backup", "choose", place, "--addr", s.address, "-o", "json")
		return code == 0 && json.Unmarshal([]byte(out), &choices) == nil
	})
	if len(choices) != 1 || !strings.Contains(must(t, "backup", "list", place), choices[0].Left[0]+" (left)") {
		t.Errorf("%+v", choices)
	}
	must(t, restore...)
	if got := must(t, "kv", "get", "-g", "again", "--addr", s.address, "owner"); !strings.Contains(got, "second") {
		t.Errorf("the restored group has %q", got)
	}
}
