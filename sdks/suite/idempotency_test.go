//go:build unix

package suite

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func (r request) with(idempotencyKey string) request {
	r.Idempotency = &idempotencyKey
	return r
}

// A process dies without its result. Others repeat its commands at another leader.
func repeatByKey(t *testing.T, c *cluster) {
	add := request{Op: "add", Key: "paid once", Number: 1}.with(strings.Repeat("€", 85)) // 255 bytes
	first := c.connect(t)
	c.mute(add.Key)
	first.begin(add)
	eventually.True(t, "the command is executed", func() bool { return c.value(t, add.Key) != "" })
	first.kill()
	c.mend()
	c.killLeader(t, "kv")

	d, inGo := c.connect(t), startDriver(t, goCommand(), settings{Addresses: []string{c.Nodes[0].ClientAddr(), c.Nodes[1].ClientAddr()}})
	for _, by := range []*driver{d, d, inGo} {
		a := by.do(add)
		equal(t, mark.Unsafe+"the sum of a repeat", a.Number, 1)
		equal(t, "it is a duplicate", a.Duplicate, true)
	}
	add.Number = 2
	sum, _, _, err := c.witness.Group("kv").KV().Get(eventually.Context(t), add.Key, client.ReadOptions{})
	check(t, err)
	reused := d.fails(add, "key_reused", "no")
	equal(t, "the number of the command that was executed", reused.Index, int64(sum.Revision))
	equal(t, "the message names it", strings.Contains(reused.Message, fmt.Sprint("was executed, as number ", sum.Revision)), true)
	d.fails(add.with(""), "invalid", "no")
	d.fails(add.with(*add.Idempotency+"x"), "invalid", "no")
	equal(t, mark.Unsafe+"the sum", c.value(t, add.Key), "1")

	// Go's repeats show that each write had its key, and has the same bytes in every language.
	for _, write := range []request{{Op: "cas", Value: "a"}, {Op: "put", Value: "b"}, {Op: "swap", Expect: "b", Value: "c"}, {Op: "delete"}} {
		write.Key = "seat"
		want := d.do(write.with(write.Op))
		if write.Op == "delete" {
			d.do(request{Op: "put", Key: write.Key, Value: "sold again"})
		}
		got := inGo.do(write.with(write.Op))
		got.ID = want.ID
		equal(t, mark.Unsafe+"the repeat of "+write.Op, got, want)
	}
	equal(t, mark.Unsafe+"the seat", c.value(t, "seat"), "sold again")
	taken := request{Op: "cas", Key: "seat"}.with("taken")
	d.fails(taken, "conflict", "no")
	d.do(request{Op: "delete", Key: "seat"})
	equal(t, "the conflict is a duplicate", d.fails(taken, "conflict", "no").Duplicate, true)
}

func deferredByKey(t *testing.T, c *cluster) {
	first, second := c.connect(t), c.connect(t)
	early, wait := toDesk("answer early").with("early"), toDesk("wait").with("patient")
	first.fails(early, "refused", "yes")
	answer := first.begin(wait)
	c.awaitCalls(t, 1)
	equal(t, "the refusal is a duplicate", second.fails(early, "refused", "yes").Duplicate, true)
	equal(t, "the error is a duplicate", second.fails(wait, "waiting", "yes").Duplicate, true)
	second.do(toDesk("answer yours"))
	equal(t, "the result", succeeded(t, answer()).Value, `"yours"`)
	equal(t, "the result of a repeat", second.do(wait).Value, `"yours"`)

	wait = wait.with("impatient")
	wait.Wait = 1
	first.fails(wait, "given_up", "yes")
	wait.Wait = 0
	second.fails(wait, "given_up", "yes")
}

// Without its key, the command of evictedSession stays in doubt.
func evictedWithKey(t *testing.T, c *cluster) {
	spec := &pb.GroupSpec{Name: "tiny", Engine: c.engine, Machine: "builtin:kv", Replicas: 3, Limits: &pb.Limits{Sessions: 1, Keys: 1}}
	_, err := c.Nodes[0].RPC().CreateGroup(eventually.Context(t), &pb.CreateGroupRequest{Spec: spec})
	check(t, err)
	c.roles(t, spec.Name)
	d, store := c.connect(t), c.witness.Group(spec.Name).KV()
	add := request{Op: "add", Group: spec.Name, Key: "counted once", Number: 1}
	c.mute(add.Key)
	answer := d.begin(add.with("first"))
	eventually.True(t, "the command is executed", func() bool {
		_, found, _, _ := store.Get(eventually.Context(t), add.Key, client.ReadOptions{})
		return found
	})
	_, err = store.Put(eventually.Context(t), "evicts the session", nil, 0)
	check(t, err)
	c.mend()
	equal(t, mark.Unsafe+"the sum", succeeded(t, answer()).Number, 1)
	d.fails(add.with("second"), "too_many_keys", "no")
	equal(t, mark.Unsafe+"the sum without a key", d.do(add).Number, 2)
}
