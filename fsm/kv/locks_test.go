package kv_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// callers drives a machine with commands that have callers, and with notices.
type callers struct {
	t     fataler
	m     *kv.Machine
	index uint64
	time  int64
	quota int64
}

func newCallers(t fataler) *callers { return &callers{t: t, m: kv.New(), time: now} }

func (c *callers) apply(b fsm.Batch) fsm.Result {
	results := make([]fsm.Result, 1)
	if err := c.m.Apply(context.Background(), b, results); err != nil {
		c.t.Fatalf("apply: %v", err)
	}
	return results[0]
}

func (c *callers) send(caller uint64, command []byte) fsm.Result {
	c.index++
	return c.apply(fsm.Batch{Time: c.time, Entries: []fsm.Entry{{Index: c.index, Time: c.time, Data: command, Quota: c.quota, Caller: fsm.Caller{ID: caller}}}})
}

func (c *callers) tell(notices ...fsm.Notice) fsm.Result {
	c.time++
	return c.apply(fsm.Batch{Time: c.time, Notices: notices})
}

// granted returns the calls that a result answers. Each one's token must be its number.
func (c *callers) granted(r fsm.Result) (calls []uint64) {
	for _, o := range r.Out {
		if o.Call == 0 {
			continue
		}
		if a, err := kv.DecodeOutcome(o.Data); err != nil || o.Err != "" || a.Op != kv.OpLock || !a.OK || a.Revision != o.Call {
			c.t.Fatalf("the answer to call %d is %+v, %q, %v", o.Call, a, o.Err, err)
		}
		calls = append(calls, o.Call)
	}
	return calls
}

// state returns the items as "key=value@revision".
func (c *callers) state() string {
	b, _ := c.m.Query(context.Background(), fsm.Query{Data: kv.ListQuery(kv.List{}), Time: c.time})
	items, _, _ := kv.DecodeList(b)
	var words []string
	for _, it := range items {
		words = append(words, fmt.Sprintf("%s=%s@%d", it.Key, it.Value, it.Revision))
	}
	return strings.Join(words, " ")
}

func (c *callers) size() int64 {
	opened, _ := c.m.Open(context.Background())
	return opened.Size()
}

func (c *callers) digest() string {
	d, _ := c.m.Digest(context.Background())
	return string(d)
}

func ended(caller uint64) fsm.Notice { return fsm.Notice{Kind: fsm.CallerEnded, Caller: caller} }

func gaveUp(caller, call uint64) fsm.Notice {
	return fsm.Notice{Kind: fsm.CallGivenUp, Caller: caller, Call: call}
}

func TestLocksAndSessionKeys(t *testing.T) {
	c := newCallers(t)
	for _, step := range []struct {
		caller  uint64
		command string // or else a notice
		notice  fsm.Notice
		err     string
		granted []uint64
		state   string
	}{
		{caller: 1, command: "lock l a", state: "l=a@1"},
		{caller: 2, command: "lock l b", err: fsm.Later},
		{caller: 1, command: "lock l again", err: fsm.Later},
		{caller: 4, command: "lock l d", err: fsm.Later},
		{caller: 5, command: "lock l e", err: fsm.Later},
		{caller: 6, command: "lock l f try", err: `conflict: key "l" is locked, with token 1`},
		{caller: 1, command: "put l x", err: "is a lock"},
		{caller: 1, command: "put l x session", err: "is a lock"},
		{command: "cas l 1 x ttl=1s", err: "is a lock"},
		{command: "append l x", err: "is a lock"},
		{command: "add l 1", err: "is a lock"},
		{command: "txn then delete l; put l x", err: "undone: operation 2 of 2: key \"l\" is a lock"},
		{command: "delete l rev=2", err: "conflict"},
		{notice: gaveUp(1, 1)}, // it has been answered
		{notice: gaveUp(5, 4)}, // another caller's
		{notice: fsm.Notice{Kind: 99, Caller: 1}},
		{command: "txn if rev l 1 then put n 1; delete l", granted: []uint64{2}, state: "l=b@2 n=1@14"},
		{notice: gaveUp(1, 3)},
		{notice: ended(2), granted: []uint64{4}, state: "l=d@4 n=1@14"},
		{caller: 4, command: "lock n x", err: "is no lock"},
		{caller: 4, command: "put n 2 session", state: "l=d@4 n=2@16"},
		{command: "add n 1", state: "l=d@4 n=3@17"},
		{command: "append n 0", state: "l=d@4 n=30@18"},
		{caller: 4, command: "put o 1 session", state: "l=d@4 n=30@18 o=1@19"},
		{caller: 4, command: "put o 2", state: "l=d@4 n=30@18 o=2@20"},
		{notice: ended(4), granted: []uint64{5}, state: "l=e@5 o=2@20"},
		{caller: 5, command: "lock l again", err: fsm.Later},
		{notice: ended(5), state: "o=2@20"},
		{caller: 22, command: "lock l g try", state: "l=g@22 o=2@20"},
		{caller: 23, command: "lock l h", err: fsm.Later},
		{notice: fsm.Notice{Kind: fsm.AllCallersEnded}, state: "o=2@20"},
	} {
		want, r := c.state(), fsm.Result{}
		if step.state != "" {
			want = step.state
		}
		if step.command == "" {
			r = c.tell(step.notice)
		} else if command, err := kv.ParseCommand(step.command); err != nil {
			t.Fatal(err)
		} else {
			r = c.send(step.caller, command)
		}
		if !strings.Contains(r.Err, step.err) || step.err == "" && r.Err != "" || !slices.Equal(c.granted(r), step.granted) || c.state() != want {
			t.Fatalf("%+v: got %q, granted %v, state %s", step, r.Err, c.granted(r), c.state())
		}
	}
	// Without owners, the state looks as it does in earlier releases.
	plain := kv.New()
	run(t, plain, 20, now, kv.Put("o", []byte("2"), 0))
	if d, _ := plain.Digest(t.Context()); string(d) != c.digest() || string(written(t, c.m)) != "dkv\x01\x01\x01o\x012\x14\x00" {
		t.Errorf("digest %x, want %x; snapshot %q", c.digest(), d, written(t, c.m))
	}
}

// Replicas of earlier releases execute the same commands, and must give the same results.
func TestNewCommandsAreUnknownWithoutACaller(t *testing.T) {
	c := newCallers(t)
	for _, x := range []struct {
		caller  uint64
		command []byte
		code    string
	}{
		{0, kv.PutInSession("k", nil), "0x0b"},
		{0, kv.Lock("k", nil), "0x0c"},
		{0, kv.TryLock("", nil)[:2], "0x0c"},
		{1, kv.Txn{Then: [][]byte{kv.Lock("k", nil)}}.Command(), "0x0c"},
	} {
		r := c.send(x.caller, x.command)
		if r.Err != "kv: unknown command code "+x.code || !kv.NeedsSession(r.Err) || len(r.Value)+len(r.Out) > 0 || c.size() > 0 {
			t.Errorf("%q: %+v", x.command, r)
		}
	}
}

func TestWaitersCountInTheQuota(t *testing.T) {
	const each = kv.ItemOverhead + 2
	c := newCallers(t)
	c.quota = 2 * each
	c.send(1, kv.Lock("l", []byte("a")))
	c.send(2, kv.Lock("l", []byte("b")))
	before := c.digest()
	if r := c.send(3, kv.Lock("l", []byte("c"))); !fsm.IsOverQuota(r.Err) || c.size() != 2*each || c.digest() != before {
		t.Fatalf("a third: %q, size %d", r.Err, c.size())
	}
	grows := kv.Txn{Then: [][]byte{kv.Delete("l"), kv.Put("k", make([]byte, 10), 0)}}
	if r := c.send(1, grows.Command()); !fsm.IsOverQuota(r.Err) || len(r.Out) > 0 || c.digest() != before {
		t.Fatalf("a release that is undone: %+v", r)
	}
	c.quota = 1
	if r := c.send(1, kv.Delete("l")); !slices.Equal(c.granted(r), []uint64{2}) || c.size() != each {
		t.Errorf("a release above the quota: %+v, size %d", r, c.size())
	}
}

func TestGoldenBytesWithOwners(t *testing.T) {
	c := newCallers(t)
	commands := [][]byte{kv.PutInSession("k", []byte("v")), kv.TryLock("l", []byte("a")), kv.Lock("l", []byte("b"))}
	for i, command := range commands {
		c.send(uint64(i+1), command)
	}
	const want = "dkv\x02\x02\x01k\x01v\x01\x00\x02\x01l\x01a\x02\x00\x05\x01\x01l\x01b\x03\x00\x07"
	got := fmt.Sprintf("%q %x", commands, c.digest())
	if got != `["\v\x01k\x01v" "\f\x01l\x00\x01a" "\f\x01l\x01\x01b"] 0000000000000002d5372cb9e5f78dbd` || string(written(t, c.m)) != want {
		t.Errorf("%s, snapshot %q", got, written(t, c.m))
	}
	for name, b := range map[string]string{
		"a waiter for no lock":       strings.Replace(want, "\x05", "\x04", 1),
		"a waiter for no key":        strings.Replace(want, "l\x01b", "m\x01b", 1),
		"a waiter before its holder": strings.Replace(want, "b\x03", "b\x02", 1),
		"a lock that expires":        strings.Replace(want, "\x00\x05", "\x02\x05", 1),
		"cut short":                  want[:len(want)-1],
	} {
		if kv.New().Restore(t.Context(), fsm.SnapshotInfo{}, strings.NewReader(b)) == nil {
			t.Errorf("%s is restored", name)
		}
	}
}

// TestLocksAgainstModel_extended: the model of a lock is a queue whose first call holds it.
func TestLocksAgainstModel_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c, queues := newCallers(t), map[string][]fsm.Call{}
		for range 40 {
			key, caller := rapid.SampledFrom([]string{"a", "ab"}).Draw(t, "key"), rapid.Uint64Range(1, 4).Draw(t, "caller")
			switch rapid.IntRange(0, 6).Draw(t, "action") {
			case 0:
				c.send(caller, kv.Delete(key))
				queues[key] = queues[key][min(1, len(queues[key])):]
			case 1, 2:
				n := rapid.SampledFrom([]fsm.Notice{ended(caller), gaveUp(caller, c.index), gaveUp(caller, c.index/2)}).Draw(t, "notice")
				c.tell(n)
				for key, q := range queues {
					queues[key] = slices.DeleteFunc(slices.Clone(q), func(c fsm.Call) bool { return n.EndsCaller(c.Caller) || n == gaveUp(c.Caller, c.Index) && c != q[0] })
				}
			case 3:
				before, bytesBefore := c.digest(), written(t, c.m)
				if c.m = restored(t, c.m); c.digest() != before || !bytes.Equal(written(t, c.m), bytesBefore) {
					t.Fatal("the restored machine differs")
				}
			default:
				c.send(caller, kv.Lock(key, nil))
				queues[key] = append(queues[key], fsm.Call{Index: c.index, Caller: caller})
			}
			want, size := []string{}, 0
			for _, key := range []string{"a", "ab"} {
				if size += len(queues[key]) * (len(key) + kv.ItemOverhead); len(queues[key]) > 0 {
					want = append(want, fmt.Sprintf("%s=@%d", key, queues[key][0].Index))
				}
			}
			if c.state() != strings.Join(want, " ") || c.size() != int64(size) {
				t.Fatalf("state %s of size %d, want %v of size %d", c.state(), c.size(), want, size)
			}
		}
	})
}
