package framework

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// restartSlowly creates groups on a node, and starts the node again. Each replica then takes the
// given time to open. The engines are in the order of their groups' ids.
func restartSlowly(t *testing.T, dir string, groups int, takes time.Duration) (*Node, []*failingEngine) {
	t.Helper()
	all, byName := make([]*failingEngine, groups), map[string]*failingEngine{}
	for i := range all {
		all[i] = newFailingEngine()
		byName[fmt.Sprint("g", i)] = all[i]
	}
	n := loneNode(t, dir, byName)
	for i := range all {
		host(n, byte(i+1), fmt.Sprint("g", i))
	}
	closeNode(t, n)
	for _, e := range all {
		e.state.starts, e.startTakes = nil, takes
	}
	return loneNode(t, dir, byName), all
}

// A node opens its replicas a few at a time, in the order of their ids. A slow replica delays the
// next one only for a limited time.
func TestReplicasOpenInTurn(t *testing.T) {
	for _, takes := range []time.Duration{slowOpen / 5, 10 * slowOpen} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			n, all := restartSlowly(t, dir, 2*opensAtOnce+1, takes)
			defer closeNode(t, n)
			begun := time.Now()
			time.Sleep(time.Minute)
			for i, e := range all {
				want := takes + time.Duration(i/opensAtOnce)*min(takes, slowOpen)
				if got := e.starts(); len(got) != 1 || got[0].Sub(begun) != want {
					t.Errorf("replica %d has opened at %v, want once, %s after %v", i, got, want, begun)
				}
			}
		})
	}
}

func TestClosedNodeOpensNoMoreReplicas(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n, all := restartSlowly(t, dir, 2*opensAtOnce, slowOpen/5)
		synctest.Wait()
		closeNode(t, n)
		for i, e := range all[opensAtOnce:] {
			if len(e.starts()) > 0 {
				t.Errorf("replica %d was opened", opensAtOnce+i)
			}
		}
	})
}
