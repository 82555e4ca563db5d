package vsr_test

import (
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// instantCluster is a group of three replicas whose disks and network take no time, so a
// benchmark measures the protocol alone.
type instantCluster struct {
	replicas []*vsr.Replica
	inbox    [][]vsr.Message
}

func newInstantCluster(tb testing.TB, memory bool, tunings ...func(*vsr.Config)) *instantCluster {
	tb.Helper()
	members := vsr.NewMembership(vsr.Member{ID: 1, Role: vsr.Voter}, vsr.Member{ID: 2, Role: vsr.Voter}, vsr.Member{ID: 3, Role: vsr.Voter})
	l := &instantCluster{inbox: make([][]vsr.Message, 3)}
	for id := vsr.ID(1); id <= 3; id++ {
		cfg := vsr.DefaultConfig()
		cfg.ID, cfg.Memory = id, memory
		for _, tune := range tunings {
			tune(&cfg)
		}
		r, err := vsr.New(cfg, vsr.State{Record: &vsr.Record{Members: members, Virgin: true}, Incarnation: vsr.Nonce{Hi: uint64(id)}})
		if err != nil {
			tb.Fatal(err)
		}
		l.replicas = append(l.replicas, r)
	}
	for i := range l.replicas {
		l.perform(i)
	}
	return l
}

// perform carries out one replica's output.
func (l *instantCluster) perform(i int) (applied int) {
	for {
		out := l.replicas[i].Take()
		for _, m := range out.Send {
			l.inbox[m.To-1] = append(l.inbox[m.To-1], m)
		}
		for _, m := range out.Promise {
			l.inbox[m.To-1] = append(l.inbox[m.To-1], m)
		}
		applied += len(out.Apply)
		n := len(out.Persist)
		if n == 0 {
			return applied
		}
		l.replicas[i].Persisted(out.Persist[n-1].Ticket)
	}
}

// deliver passes a replica its messages, and then carries out its output.
func (l *instantCluster) deliver(to vsr.ID) (applied int) {
	i := int(to - 1)
	in := l.inbox[i]
	for k := range in {
		l.replicas[i].Step(&in[k])
	}
	l.inbox[i] = in[:0]
	return l.perform(i)
}

// settle delivers messages until none is left.
func (l *instantCluster) settle() (applied int) {
	for busy := true; busy; {
		busy = false
		for i := range l.replicas {
			busy = busy || len(l.inbox[i]) > 0
			n := l.deliver(vsr.ID(i + 1))
			if i == 0 {
				applied += n
			}
		}
	}
	return applied
}

// BenchmarkCore measures normal operation on all three replicas together: one batch is
// prepared, made durable, acknowledged, committed and applied.
func BenchmarkCore(b *testing.B) {
	for _, mode := range []struct {
		name   string
		memory bool
	}{{"disk", false}, {"memory", true}} {
		b.Run(mode.name, func(b *testing.B) {
			const commands = 64
			l := newInstantCluster(b, mode.memory)
			body := make([]byte, commands*256)
			sum := vsr.BodySum(body)
			b.ReportAllocs()
			n := 0
			for b.Loop() {
				if _, err := l.replicas[0].Propose(vsr.Batch{Kind: vsr.KindUser, Count: commands, Body: body, BodyChecksum: sum}); err != nil {
					b.Fatal(err)
				}
				n += l.perform(0) + l.settle()
				// Without snapshots, memory mode would keep its whole log.
				if mode.memory && n%4096 == 0 {
					l.snapshot(b)
				}
			}
			if n < b.N {
				b.Fatalf("%d of %d batches applied", n, b.N)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*commands), "ns/command")
		})
	}
}

func (l *instantCluster) snapshot(b *testing.B) {
	for _, r := range l.replicas {
		s, ok := r.SnapshotAt(r.Status().Applied)
		if !ok {
			b.Fatal("no snapshot")
		}
		r.Snapshotted(s)
		out := r.Take()
		if n := len(out.Persist); n > 0 {
			r.Persisted(out.Persist[n-1].Ticket)
		}
	}
}

// TestCoreAllocations checks that normal operation does not allocate for each command:
// the allocations of a batch are shared by its commands.
func TestCoreAllocations(t *testing.T) {
	const commands = 64
	l := newInstantCluster(t, false)
	body := make([]byte, commands*16)
	sum := vsr.BodySum(body)
	step := func() {
		if _, err := l.replicas[0].Propose(vsr.Batch{Kind: vsr.KindUser, Count: commands, Body: body, BodyChecksum: sum}); err != nil {
			t.Fatal(err)
		}
		l.perform(0)
		l.settle()
	}
	for range 1000 {
		step()
	}
	if got := testing.AllocsPerRun(1000, step); got >= commands/16 {
		t.Errorf("%v allocations a batch of %d commands", got, commands)
	}
}
