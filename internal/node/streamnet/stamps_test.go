package streamnet_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// vetter shows its own stamp, and refuses the stamp "old", and none at all.
type vetter struct {
	stamp    string
	inactive bool

	mu   sync.Mutex
	seen []string
}

func (v *vetter) Active() bool              { return !v.inactive }
func (v *vetter) Show(engine.NodeID) []byte { return []byte(v.stamp) }
func (v *vetter) ShowTwin() []byte          { return []byte("twin " + v.stamp) }

func (v *vetter) Check(_ engine.NodeID, stamp []byte) error {
	if v.CheckTwin("", stamp); len(stamp) == 0 || string(stamp) == "old" {
		return errors.New("a copy")
	}
	return nil
}

func (v *vetter) CheckTwin(_ string, stamp []byte) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.seen = append(v.seen, string(stamp))
}

func (v *vetter) hasSeen(stamp string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Contains(v.seen, stamp)
}

func TestACopyGetsNoConnectionOfAnEngine(t *testing.T) {
	for name, x := range map[string]struct {
		caller, called *vetter
	}{
		"the caller is old":       {&vetter{stamp: "old"}, &vetter{stamp: "new"}},
		"the called node is old":  {&vetter{stamp: "new"}, &vetter{stamp: "old"}},
		"the caller has no stamp": {&vetter{stamp: "new", inactive: true}, &vetter{stamp: "new"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			a, b := w.node("a"), w.node("b")
			a.SetVetter(x.caller)
			b.SetVetter(x.called)
			for _, plane := range []engine.Plane{engine.PlaneRaft, engine.PlaneVSR, engine.PlaneBulk} {
				listen(t, b, plane, someGroup)
				_, err := a.Dial(t.Context(), "b", plane, someGroup)
				wantRefused(t, err, "b", engine.RefusedCopy)
			}
			mine, theirs := link(t, a, "b", listen(t, b, engine.PlanePeer, someGroup), engine.PlanePeer, someGroup)
			send(t, mine, theirs, "what is wrong?")
			if x.caller.hasSeen(x.called.stamp) == x.caller.inactive {
				t.Errorf("the caller has seen %q", x.caller.seen)
			}
		})
	}
}

func TestTheLongestStampFitsBesideTheLongestNames(t *testing.T) {
	w := newWorld(t, nil)
	longName := func(c *streamnet.Config) { c.Name = strings.Repeat("n", 255) }
	to := engine.NodeID(strings.Repeat("b", 64))
	a, b := w.node(engine.NodeID(strings.Repeat("a", 64)), longName), w.node(to, longName)
	a.SetVetter(&vetter{stamp: strings.Repeat("s", 576)})
	b.SetVetter(&vetter{stamp: strings.Repeat("s", 576)})
	mine, theirs := link(t, a, to, listen(t, b, engine.PlaneRaft, someGroup), engine.PlaneRaft, someGroup)
	send(t, mine, theirs, "a vote")
}

func TestTwinsShowEachOtherTheirStamps(t *testing.T) {
	w, p := newWorld(t, nil), newPKI(t)
	start := func(name, stamp string) (*testNode, *vetter) {
		n, v := w.node("a", withTLS(name, p.node(t, name))), &vetter{stamp: stamp}
		n.SetVetter(v)
		return n, v
	}
	original, ofOriginal := start("node-a", "first")
	clone, ofClone := start("node-a", "second")
	if err := clone.AskTwin(t.Context(), original.Addr().String()); err != nil || !ofClone.hasSeen("twin first") {
		t.Fatalf("the clone has seen %q (%v)", ofClone.seen, err)
	}
	eventually.True(t, "the original sees the clone", func() bool { return ofOriginal.hasSeen("twin second") })

	stranger, _ := start("node-b", "third") // it has the id, but not the certificate
	wantRefused(t, stranger.AskTwin(t.Context(), original.Addr().String()), "a", engine.RefusedSameID)
	wantRefused(t, original.AskTwin(t.Context(), stranger.Addr().String()), "a", engine.RefusedSameID)
}
