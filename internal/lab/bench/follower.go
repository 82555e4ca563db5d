package bench

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/testnet"
)

// remoteMember is a replica in its own process, which runs FollowerBenchmark.
type remoteMember struct {
	*member

	mu    sync.Mutex
	child *child // nil while the replica does not run
}

// FollowerBenchmark is the name of the benchmark that calls Follow. Every package that sets
// EnginesConfig.Apart must have a benchmark with this name.
const FollowerBenchmark = "BenchmarkFollowerProcess"

const followerEnv = "BENCH_FOLLOWER"

// question is a request to a follower's process. Verb says what to do. The other fields are
// set only if that request needs them.
type question struct {
	Verb       string
	ID         engine.NodeID            `json:",omitempty"`
	Dir        string                   `json:",omitempty"`
	Members    []engine.Member          `json:",omitempty"`
	Durability string                   `json:",omitempty"`
	Options    map[string]string        `json:",omitempty"`
	Peers      map[engine.NodeID]string `json:",omitempty"`
	At         engine.Position          `json:",omitempty"`
	Size       int64                    `json:",omitempty"`
}

type answer struct {
	Addr     string          `json:",omitempty"`
	Through  engine.Position `json:",omitempty"`
	Installs int             `json:",omitempty"`
	Err      string          `json:",omitempty"`
}

func (a *remoteMember) start() error {
	if err := a.spawn(); err != nil {
		return err
	}
	got, err := a.call(question{
		Verb: "start", ID: a.id, Dir: a.dir, Members: a.members, Durability: a.c.Durability, Options: a.c.Options, Peers: a.book.Addresses(),
	})
	if err != nil {
		return err
	}
	a.book.SetAddress(a.id, got.Addr)
	a.moved()
	return nil
}

func (a *remoteMember) spawn() (err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.child, err = startChild(FollowerBenchmark, followerEnv+"=1")
	return err
}

func (a *remoteMember) call(q question) (answer, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var got answer
	if a.child == nil {
		return got, fmt.Errorf("%s does not run", a.id)
	}
	err := a.child.ask(q, &got)
	if err == nil && got.Err != "" {
		err = errors.New(got.Err)
	}
	if err != nil {
		err = fmt.Errorf("ask the process of %s to %s: %w", a.id, q.Verb, err)
	}
	return got, err
}

func (a *remoteMember) stop() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.child == nil {
		return nil
	}
	err := a.child.stop()
	a.child = nil
	return err
}

func (a *remoteMember) at() (engine.Position, bool) {
	got, err := a.call(question{Verb: "at"})
	return got.Through, err == nil
}

func (a *remoteMember) installs() int {
	got, _ := a.call(question{Verb: "at"})
	return got.Installs
}

func (a *remoteMember) until(at engine.Position) error {
	_, err := a.call(question{Verb: "until", At: at})
	return err
}

func (a *remoteMember) snapshot(size int64) error {
	_, err := a.call(question{Verb: "snapshot", Size: size})
	return err
}

func (a *remoteMember) process() *os.Process {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.child.cmd.Process
}

func (a *remoteMember) tellPeers() {
	_, _ = a.call(question{Verb: "peers", Peers: a.book.Addresses()}) // the error is ignored: a process that is not running yet gets the addresses when it starts
}

// Follow runs the replica of a follower's process until the parent process closes the pipe.
// In a process that is not a follower's, it skips the benchmark.
func Follow(b *testing.B, driver engine.Driver) {
	if os.Getenv(followerEnv) == "" {
		b.Skip("only other benchmarks run this")
	}
	r := &member{c: EnginesConfig{Driver: driver}, calls: newCalls(), book: testnet.OverTCP(), moved: func() {}}
	defer func() { _ = r.stop() }()
	answerParent(func(q question) answer {
		got, err := r.answer(q)
		if err != nil {
			got.Err = err.Error()
		}
		return got
	})
}

// answer answers a question. It runs in a follower's process.
func (r *member) answer(q question) (got answer, err error) {
	for id, addr := range q.Peers {
		if id != r.id {
			r.book.SetAddress(id, addr)
		}
	}
	switch q.Verb {
	case "start":
		r.id, r.dir, r.members, r.c.Durability, r.c.Options = q.ID, q.Dir, q.Members, q.Durability, q.Options
		if err = r.start(); err == nil {
			got.Addr, _ = r.book.Resolve(q.ID)
			go r.giveUpLeadership()
		}
	case "at":
		got.Through, _ = r.at()
		got.Installs = r.installs()
	case "until":
		err = r.until(q.At)
	case "snapshot":
		err = r.snapshot(q.Size)
	}
	return got, err
}

// giveUpLeadership transfers leadership to the replica in the parent process whenever this
// replica becomes the leader.
func (r *member) giveUpLeadership() {
	for e, _ := r.running(); e != nil; e, _ = r.running() {
		if r.leads() {
			yieldTo(e, r.members[0].ID)
		}
		time.Sleep(50 * time.Millisecond)
	}
}
