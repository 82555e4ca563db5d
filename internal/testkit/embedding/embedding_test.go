package embedding

import (
	"context"
	"fmt"
	"log"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/embedded/backups"
	"github.com/diarchy/diarchy/embedded/clientport"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// runNode runs on each of three machines, until ctx ends. On the first one, the arguments are
// "n1", "10.0.0.1:7946" and {"10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"}.
func runNode(ctx context.Context, name, address string, all []string) error {
	node, err := diarchy.Open(ctx, diarchy.Config{
		Name: name, Dir: "data-" + name, Gossip: address, Join: all, Nodes: len(all),
		TLS:           diarchy.TLS{CAFile: "ca.pem", CertFile: name + ".pem", KeyFile: name + "-key.pem"},
		GossipKeyFile: "gossip.key",
		Machines:      map[string]fsm.Factory{"ledger": newLedger},
	})
	if err != nil {
		return err
	}
	defer node.Close() // hands leadership over
	ledger, err := node.OpenGroup(ctx, diarchy.GroupSpec{Name: "ledger", Engine: "vsr"})
	if err != nil {
		return err
	}
	left, err := Pay.Call(ctx, ledger, Transfer{From: "bank", To: name, Amount: 10}) // executed exactly once
	if err != nil {
		return err
	}
	balance, err := Balance.Call(ctx, ledger, name) // linearizable, on any node
	if err != nil {
		return err
	}
	log.Printf("%s has %d, the bank %d", name, balance, left)
	<-ctx.Done() // the other nodes need this one for their majority
	return nil
}

// operated adds what operators need to a node's configuration. On the first machine, the last arguments are "rack-1" and
// "10.0.0.1:7960".
func operated(c diarchy.Config, zone, forClients string) diarchy.Config {
	c.Zone, c.ReplaceAfter = zone, 10*time.Minute
	c.Parts = []diarchy.Part{
		clientport.New(clientport.Config{Bind: forClients, TokenFile: "token"}),
		backups.New(backups.Config{Schedule: "@daily", To: "backups", Keep: 14, Continuous: true}),
	}
	return c
}

// The Go code in docs/developing/embedding.md must be the two functions above.
func TestEmbeddingPageHasTheTestedCode(t *testing.T) {
	blocks := strings.Split(textOf(t, "docs/developing/embedding.md"), "```go\n")[1:]
	if len(blocks) != 2 {
		t.Errorf("docs/developing/embedding.md has %d blocks of Go", len(blocks))
	}
	for _, code := range blocks {
		code, _, _ = strings.Cut(code, "```")
		if !strings.Contains(code, "\nfunc ") || !strings.HasSuffix(code, "\n}\n") || !strings.Contains(textOf(t, "internal/testkit/embedding/embedding_test.go"), code) {
			t.Errorf("docs/developing/embedding.md has code that is not in embedding_test.go:\n%s", code)
		}
	}
}

// logLines passes on what package log writes.
type logLines chan string

func (l logLines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}

func TestEmbeddingPageOnThreeNodes(t *testing.T) {
	t.Chdir(t.TempDir())
	names, all := []string{"n1", "n2", "n3"}, freeAddresses(t, 3)
	if err := os.WriteFile("gossip.key", []byte(discovery.Keygen()), 0o600); err != nil {
		t.Fatal(err)
	}
	// Loopback needs no TLS, but the page's addresses do.
	if err := runNode(within(t), names[0], all[0], all); err == nil || !strings.Contains(err.Error(), "Config.TLS") {
		t.Fatalf("without certificates: %v", err)
	}
	makeCertificates(t, names)

	lines := make(logLines, len(names))
	defer log.SetOutput(log.Writer())
	log.SetOutput(lines)
	ctx, stop := context.WithCancel(within(t))
	defer stop()
	ended := make(chan error, len(names))
	for i, name := range names {
		go func() { ended <- runNode(ctx, name, all[i], all) }()
	}
	var got []string
	running := len(names)
	for len(got) < len(names) && running == len(names) {
		select {
		case line := <-lines:
			got = append(got, regexp.MustCompile(`has .*`).FindString(line))
		case err := <-ended:
			t.Errorf("a node has ended while others need it: %v", err)
			running--
		}
	}
	stop()
	for range running {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	slices.Sort(got)
	if want := "[has 10, the bank -10 has 10, the bank -20 has 10, the bank -30]"; fmt.Sprint(got) != want {
		t.Errorf("the nodes printed %s, expected %s", got, want)
	}
}

func freeAddresses(t *testing.T, n int) (out []string) {
	t.Helper()
	for taken := map[int]bool{}; len(out) < n; {
		port, err := dev.Port(0, taken)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, dev.Loopback(port))
	}
	return out
}

// makeCertificates writes the files of 'diarchy tls' into the working directory.
func makeCertificates(t *testing.T, names []string) {
	t.Helper()
	ca := certs.Pair{Cert: "ca.pem", Key: "ca-key.pem"}
	if err := certs.CreateCA(ca, certs.CAOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		pair := certs.Pair{Cert: name + ".pem", Key: name + "-key.pem"}
		if err := certs.CreateLeaf(ca, pair, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: name}}); err != nil {
			t.Fatal(err)
		}
	}
}
