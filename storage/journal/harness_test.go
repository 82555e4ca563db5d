package journal_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func TestMain(m *testing.M) {
	journal.SmallSegments(1) // for all tests except those that need large segments
	journal.FillSmallSegments()
	journal.RereadAtOnce()
	goleak.VerifyTestMain(m)
}

// within is the time limit of every wait.
const within = 30 * time.Second

var (
	cluster = [16]byte{1, 2, 3}
	group   = [16]byte{4, 5, 6}
	seed    = vsr.Seed(cluster, group)
)

// owner opens a journal and records its callbacks.
type owner struct {
	t    testing.TB
	conf journal.Config
	j    *journal.Journal

	mu        sync.Mutex
	cond      chan struct{}
	durable   vsr.Ticket
	badSeals  []vsr.Ticket
	damaged   []vsr.Op
	lostSnaps []vsr.Op
	full      bool
	failed    error

	ticket vsr.Ticket
}

func newOwner(t testing.TB, fs journal.FS) *owner {
	return newOwnerWith(t, journal.Config{
		Dir: "r", FS: fs, Cluster: cluster, Group: group, Replica: 7, Node: "n1", PipelineMax: 4, BatchBytesMax: 8 << 10, SegmentBytes: 1, ScrubBytes: -1,
	})
}

func newOwnerWith(t testing.TB, c journal.Config) *owner {
	o := &owner{t: t, conf: c, cond: make(chan struct{})}
	told := func(f func()) {
		o.mu.Lock()
		defer o.mu.Unlock()
		f()
		close(o.cond)
		o.cond = make(chan struct{})
	}
	o.conf.Durable = func(x vsr.Ticket) { told(func() { o.durable = x }) }
	o.conf.SealFailed = func(x vsr.Ticket) { told(func() { o.badSeals = append(o.badSeals, x) }) }
	o.conf.Damaged = func(op vsr.Op, _ vsr.Checksum) { told(func() { o.damaged = append(o.damaged, op) }) }
	o.conf.SnapshotLost = func(op vsr.Op) { told(func() { o.lostSnaps = append(o.lostSnaps, op) }) }
	o.conf.Full = func(on bool) { told(func() { o.full = on }) }
	o.conf.Failed = func(err error) { told(func() { o.failed = err }) }
	return o
}

// onDisk returns another owner for the same replica, on another disk.
func (o *owner) onDisk(fs journal.FS) *owner {
	c := o.conf
	c.FS = fs
	return newOwnerWith(o.t, c)
}

func (o *owner) format() *owner {
	o.t.Helper()
	if err := journal.Format(o.conf, record(1)); err != nil {
		o.t.Fatal(err)
	}
	return o
}

func (o *owner) open() journal.Found {
	o.t.Helper()
	j, found, err := journal.Open(o.conf)
	if err != nil {
		o.t.Fatal(err)
	}
	o.j, o.durable, o.ticket = j, 0, 0
	return found
}

func (o *owner) close() {
	o.t.Helper()
	if err := o.j.Close(); err != nil {
		o.t.Fatal(err)
	}
}

// until waits until f returns true. f is called with mu held.
func (o *owner) until(what string, f func() bool) {
	o.t.Helper()
	limit := time.After(within)
	for {
		o.mu.Lock()
		ok, moved := f(), o.cond
		o.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-moved:
		case <-limit:
			o.t.Fatalf("not within %s: %s", within, what)
		}
	}
}

// append gives each write the next ticket, and queues the writes.
func (o *owner) append(ws ...vsr.Write) vsr.Ticket {
	for i := range ws {
		o.ticket++
		ws[i].Ticket = o.ticket
	}
	o.j.Append(ws)
	return o.ticket
}

// store appends writes and waits until they are durable.
func (o *owner) store(ws ...vsr.Write) {
	o.t.Helper()
	last := o.append(ws...)
	o.until(fmt.Sprintf("ticket %d durable", last), func() bool { return o.durable >= last || o.failed != nil })
	if o.failed != nil {
		o.t.Fatal(o.failed)
	}
}

// chain creates consecutive entries.
type chain struct {
	op     vsr.Op
	parent vsr.Checksum
	first  vsr.Position
}

func newChain() *chain { return &chain{parent: 1, first: 1} }

func (c *chain) next(view vsr.View, body []byte) vsr.Entry {
	c.op++
	h := vsr.Header{
		BodyChecksum: vsr.BodySum(body), Parent: c.parent, View: view, Op: c.op, First: c.first, Time: int64(c.op), Count: 1,
		Size: uint32(len(body)), Kind: vsr.KindUser,
	}
	h.Checksum = h.Sum(seed)
	c.parent, c.first = h.Checksum, c.first+1
	return vsr.Entry{Header: h, Body: body}
}

func (c *chain) write(view vsr.View, body []byte) vsr.Write {
	return vsr.Write{Kind: vsr.WriteEntry, Entry: c.next(view, body)}
}

// run returns n writes of entries with bodies of the given size.
func (c *chain) run(n, size int) []vsr.Write {
	var ws []vsr.Write
	for range n {
		body := make([]byte, size)
		for i := range body {
			body[i] = byte(int(c.op) + i)
		}
		ws = append(ws, c.write(1, body))
	}
	return ws
}

func record(view vsr.View) *vsr.Record {
	return &vsr.Record{View: view, Members: vsr.NewMembership(vsr.Member{ID: 7, Role: vsr.Voter, Name: "n1"}), Log: &vsr.Log{LogView: view, First: 1}}
}

// ops lists the ops that were found. A damaged op is negative: -5 is op 5 with a
// damaged body, and -1005 is op 5 with a damaged header.
func ops(st *vsr.State) (out []int) {
	for _, s := range st.Slots {
		switch {
		case s.Damaged && s.Checksum == 0:
			out = append(out, -1000-int(s.Op))
		case s.Damaged:
			out = append(out, -int(s.Op))
		default:
			out = append(out, int(s.Op))
		}
	}
	return out
}

func filesOf(t testing.TB, fs *memfs.FS) (files []string) {
	t.Helper()
	for _, dir := range []string{"r", "r/log", "r/snap"} {
		names, err := fs.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range names {
			if n != "lock" { // it holds no data
				files = append(files, dir+"/"+n)
			}
		}
	}
	return files
}

func formatted(t testing.TB) (*owner, *memfs.FS) {
	t.Helper()
	fs := memfs.New()
	return newOwner(t, fs).format(), fs
}

func rngOf(n uint64) *rand.Rand { return rand.New(rand.NewPCG(n, n)) }
