package idle

import (
	"net"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// The leader of another incarnation has another history. Its heartbeat must not reach raft, whose
// answer would confirm its lease and its reads.
func TestHeartbeatOfAnotherIncarnationFindsNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, asked := &Group{group: engine.GroupIdentity{ID: engine.UUID{1}, Incarnation: 2}}, false
		g.SetHandler(func(rpc raft.RPC) {
			asked = true
			rpc.Respond(&raft.AppendEntriesResponse{Term: 5, Success: true}, nil)
		})
		h := &hub{groups: map[engine.UUID]*Group{g.group.ID: g}}
		near, far := net.Pipe()
		defer near.Close()
		from := &servedConn{from: "a"}
		from.out = newGatherer(near, func(b []byte, a heartbeatAnswer) ([]byte, bool) { return a.append(b), true }, func(error) {})
		defer from.out.stop()
		for incarnation, want := range map[uint32]answerKind{1: noReplica, 2: answeredByRaft, 3: noReplica} {
			asked = false
			b := heartbeat{group: g.group.ID, incarnation: incarnation, term: 5}
			h.answer(b.append(nil), from)
			items, err := readItems(far, answerBytes, nil)
			if err != nil {
				t.Fatal(err)
			}
			var a heartbeatAnswer
			if a.read(items); a.kind != want || a.success != (want == answeredByRaft) || asked != a.success {
				t.Errorf("incarnation %d: %+v; raft was asked: %t", incarnation, a, asked)
			}
		}
	})
}
