package embedding

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/embedded/backups"
	"github.com/diarchy/diarchy/embedded/clientport"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/prometheus/client_golang/prometheus"
)

func clientOf(t *testing.T, c client.Config) *client.Client {
	t.Helper()
	cl, err := client.New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// get returns the status and the body of an answer.
func get(t *testing.T, url string) (int, string) {
	t.Helper()
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	r, err := (&http.Client{Transport: transport}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(body)
}

// openOperated opens four nodes as docs/developing/embedding.md does, with the group "ledger" on the first three.
func openOperated(t *testing.T) ([]*diarchy.Node, client.Config) {
	t.Chdir(t.TempDir())
	names, addrs, token := []string{"n1", "n2", "n3", "n4"}, freeAddresses(t, 4), discovery.Keygen()
	makeCertificates(t, names)
	if err := errors.Join(os.WriteFile("token", []byte(token), 0o600), os.Mkdir("backups", 0o700)); err != nil {
		t.Fatal(err)
	}
	var nodes []*diarchy.Node
	var join []string
	for i, name := range names {
		c := config(".", name, len(names), join...)
		c.Machines = map[string]fsm.Factory{"ledger": newLedger}
		c.TLS = diarchy.TLS{CAFile: "ca.pem", CertFile: name + ".pem", KeyFile: name + "-key.pem"}
		c = operated(c, "rack-"+name, addrs[i])
		c.ReplaceAfter = time.Second
		nodes = append(nodes, open(t, c))
		join = []string{nodes[0].Addr()}
	}
	spec := diarchy.GroupSpec{Name: "ledger", Engine: "vsr", Nodes: []engine.NodeID{"n1", "n2", "n3"}}
	if _, err := nodes[0].OpenGroup(within(t), spec); err != nil {
		t.Fatal(err)
	}
	authority := x509.NewCertPool()
	authority.AppendCertsFromPEM([]byte(textOf(t, "ca.pem")))
	return nodes, client.Config{Addresses: addrs[:1], Token: token, TLS: &tls.Config{RootCAs: authority}}
}

func TestEmbeddingPageWithAnOperator_extended(t *testing.T) {
	nodes, access := openOperated(t)
	ctx, c := within(t), clientOf(t, access)
	access.Token = ""
	if _, err := clientOf(t, access).Status(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("without the token: %v", err)
	}
	if _, err := c.Status(ctx); err != nil {
		t.Error(err)
	}
	eventually.True(t, "all nodes show their zones and ports", func() bool {
		all, _ := c.Nodes(ctx)
		return len(all) == 4 && !slices.ContainsFunc(all, func(n *pb.NodeInfo) bool { return n.Zone != "rack-"+n.Name || n.ClientAddr == "" })
	})
	if err := c.Leave(ctx); err == nil || !strings.Contains(err.Error(), "stop that program") {
		t.Errorf("leave: %v", err)
	}
	awaitMembers := func(want string) {
		eventually.NoError(t, "the ledger is on "+want, func() error {
			all, err := c.Nodes(ctx)
			var have []string
			for _, n := range all {
				if slices.Contains(n.Groups, "ledger") {
					have = append(have, n.Name)
				}
			}
			if slices.Sort(have); strings.Join(have, " ") != want {
				return errors.Join(err, fmt.Errorf("it is on %v", have))
			}
			return nil
		})
	}
	eventually.NoError(t, "n4 replaces n3", func() error { return c.Group("ledger").Replace(ctx, "n3", "n4", false) })
	awaitMembers("n1 n2 n4")
	if err := errors.Join(c.Group("ledger").SetTied(ctx, false), nodes[3].Close()); err != nil {
		t.Fatal(err)
	}
	awaitMembers("n1 n2 n3") // by ReplaceAfter
}

// The second round opens the node again with the same parts and the same registry.
func TestPartsServeAndSave_extended(t *testing.T) {
	addr, to, c := freeAddresses(t, 1)[0], t.TempDir(), config(t.TempDir(), "a", 1)
	c.Metrics = prometheus.NewRegistry()
	c.Parts = []diarchy.Part{
		clientport.New(clientport.Config{Bind: addr}),
		backups.New(backups.Config{Schedule: "@every 1s", To: to, Continuous: true}),
	}
	for round := 1; round <= 2; round++ {
		n, ctx := open(t, c), within(t)
		g, err := diarchy.OpenGroup[string, int](ctx, n, diarchy.GroupSpec{Name: "tally"})
		if err == nil {
			_, err = g.Propose(ctx, "x")
		}
		if err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]string{"/": "<html", "/metrics": "diarchy_backup_"} {
			if status, body := get(t, "http://"+addr+path); status != http.StatusOK || !strings.Contains(body, want) {
				t.Errorf("%s: %d %.200s", path, status, body)
			}
		}
		spare := open(t, config(t.TempDir(), "spare", 1))
		restored, err := diarchy.OpenGroup[string, int](ctx, spare, diarchy.GroupSpec{Name: "tally"})
		if err != nil {
			t.Fatal(err)
		}
		eventually.NoError(t, "a backup has the command", func() error {
			var times map[string]int
			if err := errors.Join(restoreNewest(ctx, to, spare), restored.Query(ctx, "", &times)); err != nil || times["x"] != round {
				return errors.Join(err, fmt.Errorf("it has %v", times))
			}
			return nil
		})
		eventually.True(t, "the continuous backup has its folder", func() bool {
			entries, _ := os.ReadDir(to)
			return slices.ContainsFunc(entries, os.DirEntry.IsDir)
		})
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func restoreNewest(ctx context.Context, dir string, into *diarchy.Node) error {
	names, err := filepath.Glob(filepath.Join(dir, "*.backup"))
	if len(names) == 0 {
		return errors.Join(err, errors.New("there is no backup"))
	}
	file, err := os.Open(slices.Max(names))
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = backup.Restore(ctx, into.Framework(), file, backup.RestoreOptions{Replace: []string{"tally"}})
	return err
}

func TestAdvertisedAddressesAndTiming(t *testing.T) {
	addrs, c := freeAddresses(t, 6), config(t.TempDir(), "a", 1)
	c.Gossip, c.Peer, c.AdvertiseGossip, c.AdvertisePeer = addrs[0], addrs[1], addrs[2], addrs[3]
	c.Parts = []diarchy.Part{clientport.New(clientport.Config{Bind: addrs[4], Advertise: addrs[5]})}
	c.Timing = diarchy.Timing{Heartbeat: 300 * time.Millisecond, Election: 700 * time.Millisecond}
	var got atomic.Value
	raft := raftengine.Driver()
	start := raft.New
	raft.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		got.Store(diarchy.Timing{Heartbeat: c.Heartbeat, Election: c.Election})
		return start(ctx, c)
	}
	c.Engines = map[string]engine.Driver{"raft": raft}
	n := open(t, c)
	eventually.True(t, "the engine gets the timeouts", func() bool { return got.Load() == c.Timing })
	members, err := clientOf(t, client.Config{Addresses: addrs[4:5]}).Members(within(t))
	if err != nil || len(members) != 1 || members[0].Addr != addrs[2] {
		t.Errorf("gossip has %v, %v", members, err)
	}
	if self := n.Framework().Self(); self.PeerAddr != addrs[3] || self.ClientAddr != addrs[5] {
		t.Errorf("the node announces %s and %s", self.PeerAddr, self.ClientAddr)
	}
	if status, _ := get(t, "http://"+addrs[4]+"/metrics"); status != http.StatusOK {
		t.Errorf("without Config.Metrics, /metrics gets %d", status)
	}
}

func TestTheAgentsChecksNameTheFields(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	type change = func(*diarchy.Config)
	with := func(parts ...diarchy.Part) change { return func(c *diarchy.Config) { c.Parts = parts } }
	port := func(c clientport.Config) change { return with(clientport.New(c)) }
	save := func(c backups.Config) change { return with(backups.New(c)) }
	dir, to := t.TempDir(), t.TempDir()
	daily := backups.New(backups.Config{Schedule: "@daily", To: to})
	for _, c := range []struct {
		want string
		change
	}{
		{`Config.Zone = "rack 1": expected`, func(c *diarchy.Config) { c.Zone = "rack 1" }},
		{"Config.ReplaceAfter is negative", func(c *diarchy.Config) { c.ReplaceAfter = -1 }},
		{"expected lan, wan, local", func(c *diarchy.Config) { c.Timing.Gossip = "far" }},
		{"Config.Timing.Heartbeat: ", func(c *diarchy.Config) { c.Timing.Heartbeat = time.Millisecond }},
		{"less than Config.Timing.Heartbeat", func(c *diarchy.Config) { c.Timing = diarchy.Timing{Heartbeat: time.Minute, Election: 1} }},
		{"give Config.Peer a port", func(c *diarchy.Config) { c.AdvertisePeer = "127.0.0.1:7950" }},
		{"expected the one address", func(c *diarchy.Config) { c.Gossip, c.AdvertiseGossip = taken.Addr().String(), "0.0.0.0:7946" }},
		{"set Config.TLS and clientport.Config.TokenFile, or Config.Insecure", port(clientport.Config{Bind: "0.0.0.0:7960"})},
		{`clientport.Config.TokenFile = "missing"`, port(clientport.Config{TokenFile: "missing"})},
		{"backups.Config.Schedule: is not set", save(backups.Config{To: to})},
		{"backups.Config.To is not set", save(backups.Config{Schedule: "@daily"})},
		{"backups.Config.Keep is negative", save(backups.Config{Schedule: "@daily", To: to, Keep: -1})},
		{"two results of backups.New", with(daily, daily)},
		{"element 0 is empty", with(diarchy.Part{})},
		{"clientport.Config.Bind: listen tcp", with(daily, clientport.New(clientport.Config{Bind: taken.Addr().String()}))},
	} {
		conf := config(dir, "a", 1)
		c.change(&conf)
		if n, err := diarchy.Open(t.Context(), conf); err == nil {
			t.Errorf("expected the error %q, but the node opened", c.want)
			_ = n.Close()
		} else if !strings.Contains(err.Error(), c.want) {
			t.Errorf("the error is %q, and should contain %q", err, c.want)
		}
	}
	open(t, config(dir, "a", 1)) // no failure has left the directory locked
}

// An agent's file may have none of these, but programs have.
func TestLooseAddressesOpen(t *testing.T) {
	for _, addrs := range [][2]string{{"localhost:0", ""}, {"127.0.0.1:0", "127.0.0.1:"}} {
		c := config(t.TempDir(), "a", 0)
		c.Gossip, c.Peer = addrs[0], addrs[1]
		open(t, c)
	}
}

func TestAKeyFromAPipeOpens(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("it needs /dev/fd")
	}
	t.Chdir(t.TempDir())
	makeCertificates(t, []string{"a"})
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if _, err := w.WriteString(textOf(t, "a-key.pem")); errors.Join(err, w.Close()) != nil {
		t.Fatal("the key does not go into the pipe")
	}
	c := config(".", "a", 1)
	c.TLS = diarchy.TLS{CAFile: "ca.pem", CertFile: "a.pem", KeyFile: fmt.Sprintf("/dev/fd/%d", r.Fd())}
	open(t, c)
}
