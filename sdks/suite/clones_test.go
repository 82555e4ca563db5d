//go:build unix

package suite

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// noteSession finds the id in a message that begins with the group "kv" and a session.
func (r *relay) noteSession(sent []byte) {
	_, id, _ := bytes.Cut(sent, []byte("\x0a\x02kv\x12\x10"))
	if len(id) >= len(client.SessionID{}) {
		r.session.Store(new(client.SessionID(id)))
	}
}

// takeSession returns a session of the group "kv" that a relay has seen since the last call.
func (c *cluster) takeSession() (id []byte) {
	for _, r := range c.relays {
		if seen := r.session.Swap(nil); seen != nil {
			id = seen[:]
		}
	}
	return id
}

// The test plays a clone of the client's process, which uses the session's next sequence numbers first.
func clonedProcess(t *testing.T, c *cluster) {
	_, err := c.witness.Group("kv").KV().Put(eventually.Context(t), "long", []byte(strings.Repeat("x", 200_000)), 0)
	check(t, err)
	for name, commands := range map[string][][]byte{
		"kept":         {kv.Add("clone", 1)},
		"acknowledged": {kv.Add("clone", 1), kv.Add("clone", 1)},
		"dropped":      {kv.Txn{Then: [][]byte{kv.GetQuery("long")}}.Command()},
	} {
		_, follower := c.roles(t, "kv")
		c.takeSession()
		d, add := c.connect(t), request{Op: "add", Key: "result " + name, Number: 1}
		d.do(add)
		clone, session := pb.NewDiarchyClient(http.DefaultClient, "http://"+follower.ClientAddr()), c.takeSession()
		for i, command := range commands {
			seq := uint64(i + 2)
			eventually.True(t, "the clone's command is executed", func() bool {
				_, err := clone.Propose(t.Context(), &pb.ProposeRequest{Group: "kv", Session: session, Seq: seq, AckedBelow: seq, Data: command})
				return err == nil
			})
		}
		d.fails(add, "outcome_unknown", "maybe")
		equal(t, fmt.Sprintf("%sthe sum in the next session, if the clone's result was %s", mark.Unsafe, name), d.do(add).Number, 2)
		check(t, d.close())
	}
}
