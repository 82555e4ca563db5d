//go:build unix

package pluginsuite

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/residue"
	"github.com/diarchy/diarchy/storage"
)

const erased = "ines.7Qx@example.org"

// An erasure has the commands of a state machine. "write" stores the text "erased", emits it and returns it. "other" changes
// nothing that matters.
type erasure struct {
	write, remove, other string
	// places are parts of the paths at which the text must be before the purge, besides those of every state machine.
	places []string
}

var sqlErasure = erasure{
	write:  toJSON(all{"replace into t values (1, '" + erased + "')", "select v from t", do{"emit": "joined"}}),
	remove: toJSON(all{"delete from t"}), other: toJSON(all{"select 1"}),
	places: []string{"/machine-", "/results/", "/emitted/"},
}

var memoryErasure = erasure{write: erased, remove: "nobody", other: "nobody", places: []string{"/staged/tmp-"}}

const pythonKeeper = `from dataclasses import dataclass
from diarchy.plugin import Machine, serve

@dataclass
class Keeper(Machine):
    name = "keeper"
    version = "1"
    mail: str = ""

    def on_command(self, data):
        self.mail = data.decode()
        self.emit("joined", self.mail)
        return self.mail

if __name__ == "__main__":
    serve(Keeper)
`

const typeScriptKeeper = `import { Machine } from "diarchy/plugin";

export default class Keeper extends Machine {
  readonly name = "keeper";
  override readonly version = "1";
  mail = "";

  override onCommand(data: Buffer): string {
    this.mail = String(data);
    this.emit("joined", this.mail);
    return this.mail;
  }
}
`

func TestPurgeOfSQLInGo_extended(t *testing.T) { sqlErasure.run(t, "raft", sqlInGo.probe(t)) }
func TestPurgeOfSQL_python(t *testing.T)       { sqlErasure.run(t, "vsr", sqlInPython.probe(t)) }

func TestPurgeOfSQL_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlErasure.run(t, "raft", sqlInTypeScript.probe(t))
}

func TestPurgeOfMemoryInGo_long(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plugin")
	run(t, ".", "go", "build", "-o", path, "./testdata/keeper")
	memoryErasure.run(t, "vsr", path)
}

func TestPurgeOfMemory_long_python(t *testing.T) {
	memoryErasure.run(t, "raft", inPython.packedSource(t, pythonKeeper))
}

func TestPurgeOfMemory_long_typescript(t *testing.T) {
	memoryErasure.run(t, "vsr", inTypeScript.packedSource(t, typeScriptKeeper))
}

func (l language) packedSource(t *testing.T, source string) string {
	project := t.TempDir()
	check(t, os.WriteFile(filepath.Join(project, l.source), []byte(source), 0o600))
	return l.packed(t, project)
}

// plant takes the text through a restore, an upgrade, a revert, a consumer and an idempotency key, and then deletes it.
func (e erasure) plant(t *testing.T, g *client.Group) {
	ctx := eventually.Context(t)
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	eventually.NoError(t, "the group serves", func() error { return g.SetLimits(ctx, &pb.Limits{KeySeconds: 1}) })
	must(g.Propose(ctx, []byte(e.write)))
	var backup bytes.Buffer
	must(g.SaveSnapshot(ctx, &backup))
	must(g.RestoreSnapshot(ctx, &backup))
	must(g.Upgrade(ctx, "plugin:probe@1"))
	eventually.NoError(t, "the upgrade is reverted", func() error { _, err := g.RevertFrom(ctx, "plugin:probe@1"); return err })
	check(t, g.CreateConsumer(ctx, client.ConsumerSpec{Name: "reports"}))
	must(g.WithIdempotencyKey("k").Propose(ctx, []byte(e.write)))
	session, err := g.OpenSession(client.SessionOptions{}) // its last result is never acknowledged
	check(t, err)
	must(session.Propose(ctx, []byte(e.write)))
	must(g.State(ctx, "", 0, 0))
	must(g.Propose(ctx, []byte(e.remove)))
	check(t, g.DeleteConsumer(ctx, "reports"))
	eventually.NoError(t, "only backups would remain", func() error {
		must(g.Propose(ctx, []byte(e.other)))
		plan, err := g.TryPurge(ctx)
		if err == nil && len(plan.GetRemains()) != 1 {
			err = fmt.Errorf("%v", plan)
		}
		return err
	})
}

// run searches every file of three nodes, before and after a purge.
func (e erasure) run(t *testing.T, engine, program string) {
	t.Parallel()
	nodes := startBanks(t, program, []string{engine}, all{}, all{})
	c, err := client.New(client.Config{Addresses: nodes.ClientAddrs()})
	check(t, err)
	defer c.Close()
	holders := func() (all string) {
		for _, n := range nodes.Nodes {
			paths, err := residue.Find(storage.OS, n.Dir, erased)
			check(t, err)
			all += strings.Join(paths, "\n")
		}
		return all
	}
	g, ctx := c.Group(engine), eventually.Context(t)
	e.plant(t, g)
	held := holders()
	for _, place := range append([]string{"/engine/", "/staged/", "/before-upgrade-", "/before-revert-", "/before-restore-"}, e.places...) {
		if !strings.Contains(held, place) {
			t.Errorf("nothing was planted in %s:\n%s", place, held)
		}
	}
	last, err := g.Propose(ctx, []byte(e.other))
	check(t, err)
	before := checksumAt(t, g, last.Token.Number)
	eventually.NoError(t, "the purge", func() error { _, err := g.Purge(ctx, engine); return err })
	if held := holders(); held != "" {
		t.Errorf("left in:\n%s", held)
	}
	if after := checksumAt(t, g, last.Token.Number); after != before {
		t.Errorf("the state's checksum was %s, and is %s", before, after)
	}
}

// checksumAt waits until the first node's replica, which may be a follower, has executed a command.
func checksumAt(t *testing.T, g *client.Group, number uint64) (sha256 string) {
	eventually.NoError(t, "the first node has caught up", func() error {
		sum, err := g.Checksum(eventually.Context(t))
		if err == nil && sum.GetNumber() < number {
			err = fmt.Errorf("it is at command %d of %d", sum.GetNumber(), number)
		}
		sha256 = sum.GetSha256()
		return err
	})
	return sha256
}
