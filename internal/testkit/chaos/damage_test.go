//go:build unix

package chaos

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
)

// kind is a kind of file of a VSR replica.
type kind struct {
	prefix   string // how the files' paths begin
	anywhere bool   // whether a random byte is damaged, and not the first
}

var kinds = []kind{{"log/", true}, {"record", false}, {"snap/", true}, {"boot", false}, {"format", false}}

// TestFlippedByte_extended flips one bit in every kind of file of a VSR replica, one at a time, while the
// node is stopped. 'journal inspect' must report the damage, and the node must repair it with the
// other replicas' data. Clients must not see wrong answers.
func TestFlippedByte_extended(t *testing.T) {
	onVSR(t, func(t *testing.T, engine string) {
		c := startAgents(t, options{engine: engine, gossip: "local", snapshotEntries: 200, smallFiles: true, builtin: true})
		l := startLoad(t, c.addresses())
		l.more(800)
		rng := newRand(t)
		for i, kind := range kinds {
			c.damage(l, rng, c.nodes[i%size], kind)
		}
		c.conclude(l)
	})
}

// damage stops a node, flips a bit in one of its files, and waits until the node has
// repaired the damage.
func (c *agents) damage(l *load, rng *rand.Rand, victim *node, kind kind) {
	c.t.Helper()
	how := "killed"
	if rng.IntN(2) == 0 {
		how = "ended in order"
		c.stop(victim)
	} else {
		c.kill(victim)
	}
	dir := engineDir(c.t, c.of[victim].data())
	if found := damageIn(c.t, dir); found != "" {
		c.t.Errorf(mark.Unsafe+"%s was %s and is damaged before the test flips a bit:\n%s", victim.name, how, found)
	}
	file, at, undo := flip(c.t, rng, dir, kind)
	found := damageIn(c.t, dir)
	for try := 0; found == "" && try < 100; try++ { // some bytes are never read
		undo()
		file, at, undo = flip(c.t, rng, dir, kind)
		found = damageIn(c.t, dir)
	}
	if found == "" {
		c.t.Errorf("'journal inspect' has found no damage in %s, so the test does not cover these files", kind.prefix)
	}
	what := fmt.Sprintf("a bit flipped at %d of %s of %s, which was %s; inspected: %q", at, file, victim.name, how, found)
	c.t.Log(what)
	l.more(20)
	c.start(victim)
	c.settled()
	l.more(20)
	l.round(what)
	eventually.NoError(c.t, what+": healed on disk, too", func() error {
		l.more(20)
		if left := damageIn(c.t, dir); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

// damageIn returns the damage that 'diarchy journal inspect' would print.
func damageIn(t *testing.T, dir string) string {
	t.Helper()
	var out strings.Builder
	if err := journal.Inspect(storage.OS, dir, &out); err != nil {
		t.Fatalf("inspect %s: %v\n%s", dir, err, &out)
	}
	var found []string
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "DAMAGED") {
			found = append(found, strings.TrimSpace(line))
		}
	}
	return strings.Join(found, "; ")
}

// engineDir returns the directory of the group's engine on a node.
func engineDir(t *testing.T, data string) string {
	t.Helper()
	records, err := filepath.Glob(filepath.Join(data, "groups", "*", "group.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range records {
		var r struct{ Group struct{ Name string } }
		b, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(b, &r)
		}
		if err != nil {
			t.Fatal(err)
		}
		if r.Group.Name == group {
			return filepath.Join(filepath.Dir(path), "replica", "engine")
		}
	}
	t.Fatalf("%s holds no replica of %s", data, group)
	return ""
}

// flip flips one bit in the files of one kind. It considers only nonzero bytes.
func flip(t *testing.T, rng *rand.Rand, dir string, kind kind) (file string, at int, undo func()) {
	t.Helper()
	type place struct {
		file string
		at   int
		is   byte
	}
	var written []place
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, path)
		if err != nil || !d.Type().IsRegular() || !strings.HasPrefix(name, kind.prefix) {
			return err
		}
		b, err := os.ReadFile(path)
		for at := range b {
			if b[at] != 0 {
				written = append(written, place{name, at, b[at]})
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(written) == 0 {
		t.Fatalf("%s has no file %s… with anything in it", dir, kind.prefix)
	}
	p := written[0]
	if kind.anywhere {
		p = written[rng.IntN(len(written))]
	}
	path := filepath.Join(dir, p.file)
	change(t, path, p.at, p.is^1<<rng.IntN(8))
	return p.file, p.at, func() { change(t, path, p.at, p.is) }
}

func change(t *testing.T, path string, at int, to byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{to}, int64(at)); err != nil {
		t.Fatal(err)
	}
}
