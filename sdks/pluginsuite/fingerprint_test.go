//go:build unix

package pluginsuite

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// shelf puts a constant of its module into its state. No answer shows what "spoil" stores.
const shelf = `import { command, Machine } from "diarchy/plugin";
const EMPTY = { count: 0 };
export default class Shelf extends Machine {
  readonly name = "shelf";
  boxes: unknown[] = [];
  add = command(() => this.boxes.push(EMPTY));
  spoil = command(() => this.boxes.push(process.env.NODE_NAME === "n3"));
}
`

// The group begins with the SDK of the last release, and n1 and n2 get today's under the same name. Then all get the former, and
// the latter. It cannot begin mixed: a leader with today's SDK would give it a seed, which the other build does not take.
func TestStatesInMemoryAreCompared_typescript(t *testing.T) {
	t.Parallel()
	findNode(t)
	project, binary := t.TempDir(), filepath.Join(t.TempDir(), "diarchy")
	check(t, os.WriteFile(filepath.Join(project, "machine.ts"), []byte(shelf), 0o600))
	check(t, program.Diarchy(binary))
	now := inTypeScript.packed(t, project)
	promises.WithPackages(t, true, func(t *testing.T, root string) {
		then := filepath.Join(t.TempDir(), "plugin")
		packReleasedTypeScript(t, root, project, then)
		for _, engine := range []string{"raft", "vsr"} {
			t.Run(engine, func(t *testing.T) { startShelves(t, binary, engine, then, now).compare(t) })
		}
	})
}

type shelves struct {
	nodes *dev.Cluster
	*client.Group
	then, now string // the programs
}

func pluginBlock(t *testing.T, version, path string, node int) string {
	sum, err := filehash.SHA256(path)
	check(t, err)
	return fmt.Sprintf("plugin \"shelf@%s\" {\n path = %q\n sha256 = %q\n env = { NODE_NAME = \"n%d\" }\n}\n", version, path, sum, node+1)
}

func startShelves(t *testing.T, binary, engine, then, now string) shelves {
	nodes, err := dev.NewCluster(dev.ClusterConfig{Binary: binary, Dir: shortDir(t), Nodes: 3, AnyPorts: true, BlocksOf: func(i int) string {
		blocks := fmt.Sprintf("group \"g\" {\n engine = %q\n machine = \"plugin:shelf@mixed\"\n replicas = 3\n}\n", engine)
		return blocks + pluginBlock(t, "mixed", then, i) + pluginBlock(t, "now", now, i) + pluginBlock(t, "then", then, i)
	}})
	check(t, err)
	t.Cleanup(nodes.Kill)
	check(t, nodes.Start(eventually.Context(t)))
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return shelves{nodes, c.Group("g"), then, now}
}

func (s shelves) compare(t *testing.T) {
	s.send(t, "add")
	s.replaceProgram(t, 0)
	s.replaceProgram(t, 1)
	s.restore(t, s.nodes.Nodes[1])
	// Only a leader that has a hash begins a check.
	eventually.NoError(t, "n1 leads", func() error { return s.Transfer(t.Context(), "n1") })
	s.expect(t, "add", "n1 agrees, n2 agrees, n3 not checked")

	s.upgrade(t, "then")
	s.send(t, "add")
	s.restore(t, s.nodes.Nodes[2])
	s.send(t, "add")
	s.upgrade(t, "now")
	s.expect(t, "add", "n1 agrees, n2 agrees, n3 agrees")
	if s.checksum(t, s.nodes.Nodes[0]) == s.checksum(t, s.nodes.Nodes[2]) {
		t.Error("the snapshots are equal, so this test shows nothing")
	}
	s.expect(t, "spoil", "n1 agrees, n2 agrees, n3 differs")
}

func (s shelves) send(t *testing.T, command string) {
	_, err := s.Propose(eventually.Context(t), fmt.Appendf(nil, `{%q:{}}`, command))
	check(t, err)
}

func (s shelves) upgrade(t *testing.T, version string) {
	_, err := s.Upgrade(eventually.Context(t), "plugin:shelf@"+version)
	check(t, err)
}

// settle waits until all replicas have executed all commands.
func (s shelves) settle(t *testing.T) {
	_, err := s.nodes.AwaitGroup(eventually.Context(t), "g", func(status *pb.GroupStatusResponse) error {
		if err := dev.AllRunning(3)(status); err != nil {
			return err
		}
		for _, r := range status.GetReplicas() {
			if r.GetNumber() != status.GetReplicas()[0].GetNumber() {
				return fmt.Errorf("%s is at command %d", r.GetName(), r.GetNumber())
			}
		}
		return nil
	})
	check(t, err)
}

func (s shelves) checksum(t *testing.T, n *dev.Node) string {
	s.settle(t)
	var sum *pb.ChecksumResponse
	eventually.NoError(t, n.Name+" has a checksum", func() (err error) {
		sum, err = n.RPC().Checksum(t.Context(), &pb.ChecksumRequest{Group: "g"})
		return err
	})
	return sum.GetSha256()
}

// restore makes one replica go on from a snapshot.
func (s shelves) restore(t *testing.T, n *dev.Node) {
	s.settle(t)
	eventually.NoError(t, n.Name+" takes a snapshot", func() error {
		_, err := n.RPC().TakeSnapshot(t.Context(), &pb.TakeSnapshotRequest{Group: "g"})
		return err
	})
	s.restart(t, n)
}

// replaceProgram restarts a node with today's build under the name that the group runs.
func (s shelves) replaceProgram(t *testing.T, node int) {
	s.settle(t)
	n := s.nodes.Nodes[node]
	config, err := os.ReadFile(n.Config)
	check(t, err)
	replaced := strings.Replace(string(config), pluginBlock(t, "mixed", s.then, node), pluginBlock(t, "mixed", s.now, node), 1)
	check(t, os.WriteFile(n.Config, []byte(replaced), 0o600))
	s.restart(t, n)
}

func (s shelves) restart(t *testing.T, n *dev.Node) {
	n.Process().Kill()
	check(t, n.Start())
	check(t, n.WaitReady(eventually.Context(t)))
	s.settle(t)
}

// expect checks the states after a command. It fails at once if a replica differs that should not.
func (s shelves) expect(t *testing.T, command, want string) {
	t.Helper()
	eventually.NoError(t, "the check has its outcome", func() error {
		s.send(t, command)
		found, err := s.CheckStates(t.Context())
		var lines []string
		for _, r := range found.GetReplicas() {
			lines = append(lines, r.GetName()+" "+r.GetOutcome())
		}
		slices.Sort(lines)
		got := strings.Join(lines, ", ")
		if strings.Count(got, "differs") > strings.Count(want, "differs") {
			t.Fatal(got)
		}
		if got != want {
			return fmt.Errorf("%s: %v", got, err)
		}
		return nil
	})
}
