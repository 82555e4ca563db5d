package enginetest

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// underLoad damages the files of one replica after the other while clients read and
// write. A replica that cannot recover is replaced, as an operator would do. At the end the
// clients' history must be linearizable, and Raft's five safety properties must hold.
func (r *damageRunner) underLoad(t *testing.T) {
	rounds := 5
	if r.all {
		rounds = 60
	}
	rng := r.rng(t.Name())
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, r.s, 3, func(c *cluster) { c.policy = replica.SnapshotPolicy{Entries: 200, Bytes: 1 << 40} })
		defer c.finish()
		stop := c.load(3)
		early := c.marked(0)
		back, older := 0, map[*node]*image{}
		for round := range rounds {
			newest := c.marked(round + 1)
			target := c.members()[rng.IntN(3)]
			target.crash()
			dir := filepath.Join(target.dir, "engine")
			other, err := readImage(filepath.Join(c.leader().dir, "engine")) // some kinds of damage insert another group's files; this test has only one group, so it uses the leader's files
			if err != nil {
				t.Fatal(err)
			}
			now, err := readImage(dir)
			if err != nil {
				t.Fatal(err)
			}
			x := &specimen{now: []*image{now}, older: []*image{older[target]}, foreign: &specimen{now: []*image{other}}, newest: newest, early: early}
			if older[target] == nil {
				x.older[0] = now
			}
			older[target] = now
			w := r.draw(rng, x)
			done, err := x.inflict(w, 0, dir, rng)
			if err != nil {
				t.Fatal(err)
			}
			if c.recoverOrReplace(target, done) {
				back++
			}
			early = newest
		}
		if answered := stop(); answered < 20 || back == 0 {
			t.Errorf("%d operations, %d of %d replicas recovered: too little for this test", answered, back, rounds)
		}
	})
}

// marked writes a command whose text is unique, so that underLoad can find and damage it in the
// engine's files. It returns the text.
func (c *cluster) marked(n int) []byte {
	value := fmt.Appendf(nil, "this is how the command of round %d can be found", n)
	c.write(kv.Put("marked", value, 0))
	c.awaitCaughtUp()
	return value
}

// draw chooses a random kind of damage. It leaves out those that the engine under test
// need not survive in this scenario.
func (r *damageRunner) draw(rng *rand.Rand, x *specimen) damage {
	all := slices.DeleteFunc(x.damages(0), func(w damage) bool { return r.excused(underLoad, w) != "" })
	return all[rng.IntN(len(all))]
}

// recoverOrReplace starts a damaged node and waits until it has caught up. If the node's
// replica stops with an error instead, another node replaces it, and recoverOrReplace
// returns false.
func (c *cluster) recoverOrReplace(n *node, done string) bool {
	c.t.Helper()
	err := n.tryStart()
	if err == nil {
		number := c.write(put(1)).Token.Number
		c.until(string(n.id)+" comes back or gives up after "+done, func() bool {
			s := n.g.Status()
			err = n.g.EngineStatus().Err
			return err != nil || s.Number >= number && s.Machine.State == "running"
		})
	}
	c.t.Logf("%s: %s: %v", n.id, done, err)
	if err == nil {
		return true
	}
	n.closeCleanly()
	fresh := c.addLearner()
	c.change(engine.Promote, fresh)
	c.change(engine.Remove, n)
	return false
}
