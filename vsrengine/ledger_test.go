package vsrengine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// ledger records everything that a test observes of one group, across all restarts. It
// fails the test if two observations contradict each other. A position must always have
// the same command. Acknowledged commands must be in the log, and commands that were
// reported as "did not happen" must not be in it.
type ledger struct {
	*cluster
	disks       map[*node]*crashingFS
	sent        map[uint64]string
	acked       map[engine.Position]string
	notHappened map[string]bool
	truth       map[engine.Position]string
	tune        func(*vsr.Config)
	crashNext   func(memfs.Op) bool // becomes the crashWhen of the next disk that is opened
	pad         string              // appended to commands, to make them long
}

// smallFiles sets small batches and files. The other options keep their defaults.
func smallFiles(conf *engine.Config) {
	conf.EntryBytesMax = 4 << 10
	conf.Options = map[string]string{optSegmentBytes: "1048576", optBatchBytes: "8192", optPipeline: "2"}
}

// newLedger gives every replica of a cluster small files and a disk that can crash.
func newLedger(c *cluster) *ledger {
	l := &ledger{
		cluster: c, disks: map[*node]*crashingFS{}, sent: map[uint64]string{}, acked: map[engine.Position]string{},
		notHappened: map[string]bool{}, truth: map[engine.Position]string{},
	}
	for _, n := range c.Nodes {
		l.track(n)
	}
	return l
}

func (l *ledger) track(n *node) *node {
	smallFiles(&n.Config)
	n.New = opener(seams{
		tuning: func(c *vsr.Config) {
			if l.tune != nil {
				l.tune(c)
			}
		},
	}, func() storage.FS {
		rng := rand.New(rand.NewPCG(l.rng.Uint64(), 0))
		l.disks[n] = &crashingFS{FS: n.fs, lock: make(chan struct{}, 1), rng: rng, crashWhen: l.crashNext}
		return l.disks[n]
	})
	return n
}

// propose sends commands with unique texts to a replica, and does not wait.
func (l *ledger) propose(n *node, count int) {
	for range count {
		text := fmt.Sprintf("c%d%s", l.Ref+1, l.pad)
		l.sent[n.Send(text)[0]] = text
	}
}

// startWith starts the group and commits some commands. It returns the leader if the argument
// "leads" is true, and otherwise a follower.
func (l *ledger) startWith(commands int, leads bool) *node {
	l.T.Helper()
	l.Start()
	l.commit(commands)
	n := l.Leader()
	if !leads {
		n = l.Others(n)[0]
	}
	return n
}

// commit commits commands through the current leader, one after the other.
func (l *ledger) commit(count int, among ...*node) (last engine.Position) {
	l.T.Helper()
	for range count {
		n := l.Leader(among...)
		l.propose(n, 1)
		o := n.Outcome(l.Ref)
		if o.Err != nil {
			l.T.Fatalf("proposal %d to an established leader: %v", l.Ref, o.Err)
		}
		last = o.Position
	}
	return last
}

// collect records the outcomes and entries that a replica's host has received.
func (l *ledger) collect(n *node) {
	l.T.Helper()
	if n.Host == nil {
		return
	}
	told := n.Host.Told()
	for ref, o := range told.Outcomes {
		switch text := l.sent[ref]; {
		case text == "":
			l.T.Errorf("%s: an outcome for proposal %d, which does not exist", n.ID, ref)
		case o.Err == nil:
			l.acked[o.Position] = text
			l.record(n, o.Position, text)
		case engine.AsError(o.Err).Happened == engine.No:
			l.notHappened[text] = true
		}
	}
	for _, e := range told.Entries {
		l.record(n, e.Position, string(e.Data))
	}
}

func (l *ledger) record(n *node, at engine.Position, text string) {
	l.T.Helper()
	if was, known := l.truth[at]; known && was != text {
		l.T.Errorf("%s: position %d is %q, it was %q before", n.ID, at, text, was)
	}
	l.truth[at] = text
}

// machineState returns the commands that a state machine would have applied, from
// position 1 on. In these tests, a snapshot's payload is that list.
func (l *ledger) machineState(n *node) []string {
	l.T.Helper()
	commands, err := l.tryMachineState(n)
	if err != nil {
		l.T.Errorf("%s: %v", n.ID, err)
	}
	return commands
}

// tryMachineState is like machineState, but for a replica that may stop during the call.
func (l *ledger) tryMachineState(n *node) (commands []string, err error) {
	l.T.Helper()
	for {
		told := n.Host.Told()
		commands = nil
		if k := len(told.Installs); k > 0 {
			at, payload, err := enginerig.ReadSnapshot(n.E)
			if err != nil || at < told.Installs[k-1] {
				return nil, fmt.Errorf("told to install at %d; the snapshot is at %d: %w", told.Installs[k-1], at, err)
			}
			if at > told.Through { // a newer snapshot is being installed
				time.Sleep(time.Millisecond)
				continue
			}
			commands = strings.Split(payload, "\n")
			if len(commands) != int(at) {
				return nil, fmt.Errorf("a snapshot at %d of %d commands", at, len(commands))
			}
		}
		for _, e := range told.Entries {
			switch next := engine.Position(len(commands) + 1); {
			case e.Position == next:
				commands = append(commands, string(e.Data))
			case e.Position > next:
				return nil, fmt.Errorf("position %d after %d", e.Position, len(commands))
			}
		}
		for i, text := range commands {
			l.record(n, engine.Position(i+1), text)
		}
		return commands, nil
	}
}

func (l *ledger) takeSnapshot(n *node) (engine.Position, error) {
	l.T.Helper()
	commands := l.machineState(n)
	at := engine.Position(len(commands))
	if at == 0 {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	return at, n.E.Snapshot(ctx, at, text(strings.Join(commands, "\n")))
}

func (l *ledger) mustSnapshot(n *node) engine.Position {
	l.T.Helper()
	at, err := l.takeSnapshot(n)
	if err != nil {
		l.T.Fatalf("%s: %v", n.ID, err)
	}
	return at
}

// stop stops a replica and records its host's outcomes and entries.
func (l *ledger) stop(n *node) {
	l.T.Helper()
	if n.E.Status().Role != engine.RoleStopped && !l.disks[n].crashed() {
		n.Stop()
	} else { // Close may return an error, because the disk did not finish its writes
		_ = n.E.Close(context.Background())
		_ = n.Streams.Close()
		n.E = nil
	}
	l.collect(n)
}

// powerCut crashes a replica at this moment.
func (l *ledger) powerCut(n *node) {
	l.T.Helper()
	if n.E == nil {
		return
	}
	l.disks[n].crashNow()
	l.stopCrashed(n)
}

// stopCrashed stops a replica whose disk has crashed, and keeps what is left on the
// disk.
func (l *ledger) stopCrashed(n *node) {
	l.T.Helper()
	l.stop(n)
	n.fs = l.disks[n].afterCrash()
	delete(l.disks, n)
}

// restart starts a stopped replica. If its disk crashes during the start, it tries
// again.
func (l *ledger) restart(n *node) {
	l.T.Helper()
	for n.E == nil {
		err := n.TryStart()
		if err == nil {
			return
		}
		d := l.disks[n]
		if !d.crashed() {
			l.T.Fatalf("%s does not start: %v", n.ID, err)
		}
		n.fs = d.afterCrash()
		delete(l.disks, n)
	}
}

// checkAgreement commits a command and waits until the given replicas (default: all)
// have the same commands. Then it compares the commands with the recorded observations.
func (l *ledger) checkAgreement(among ...*node) {
	l.T.Helper()
	if len(among) == 0 {
		among = l.Nodes
	}
	last := l.commit(1, among...)
	var first []string
	for i, n := range among {
		l.Until(fmt.Sprintf("%s announces through %d", n.ID, last), func() bool { return n.Host.Through() >= last })
		l.collect(n)
		commands := l.machineState(n)
		if i == 0 {
			first = commands
		}
		if !slices.Equal(commands, first) {
			l.T.Errorf("%s has %d commands, %s has %d, or the commands differ", n.ID, len(commands), among[0].ID, len(first))
		}
		l.checkEntries(n)
	}
	l.checkOutcomes(first)
}

// checkEntries compares the results of Entries with the recorded commands.
func (l *ledger) checkEntries(n *node) {
	l.T.Helper()
	for from := n.E.Status().First; ; {
		entries, through, err := n.E.Entries(from, 16<<10)
		if err != nil {
			l.T.Errorf("%s: entries from %d: %v", n.ID, from, err)
			return
		}
		for _, e := range entries {
			l.record(n, e.Position, string(e.Data))
		}
		if len(entries) == 0 || through < from {
			return
		}
		from = through + 1
	}
}

// checkOutcomes compares the recorded outcomes with the group's final commands.
func (l *ledger) checkOutcomes(commands []string) {
	l.T.Helper()
	times := map[string]int{}
	for _, text := range commands {
		if times[text]++; times[text] > 1 {
			l.T.Errorf("%s was executed twice", text)
		}
		if l.notHappened[text] {
			l.T.Errorf("%s was executed, although its outcome was \"did not happen\"", text)
		}
	}
	for at, text := range l.acked {
		if int(at) > len(commands) || commands[at-1] != text {
			l.T.Errorf("%s was acknowledged at position %d but is missing", text, at)
		}
	}
}

// crashingFS is a disk that crashes at a chosen operation. It keeps what a power cut
// would leave, and all later operations fail.
type crashingFS struct {
	*memfs.FS
	lock      chan struct{} // a channel, because a blocked mutex would stop virtual time
	rng       *rand.Rand
	crashWhen func(memfs.Op) bool // called while lock is held
	left      *memfs.FS           // non-nil after the crash
}

var errCrashed = errors.New("injected: power cut")

// crashOn makes the disk crash at the first change for which f returns true.
func (m *crashingFS) crashOn(f func(memfs.Op) bool) {
	m.lock <- struct{}{}
	defer func() { <-m.lock }()
	m.crashWhen = f
}

func (m *crashingFS) crashNow() {
	m.lock <- struct{}{}
	defer func() { <-m.lock }()
	if m.left == nil {
		m.left = m.FS.Crash(m.rng)
	}
}

func (m *crashingFS) crashed() bool { return m.afterCrash() != nil }

func (m *crashingFS) afterCrash() *memfs.FS {
	m.lock <- struct{}{}
	defer func() { <-m.lock }()
	return m.left
}

// change runs f, unless the disk has crashed. An operation during the crash may or may
// not take effect.
func (m *crashingFS) change(op memfs.Op, f func() error) error {
	m.lock <- struct{}{}
	defer func() { <-m.lock }()
	if m.left != nil {
		return errCrashed
	}
	if m.crashWhen == nil || !m.crashWhen(op) {
		return f()
	}
	if op.Kind == memfs.Write || m.rng.IntN(2) == 0 {
		_ = f()
	}
	m.left = m.FS.Crash(m.rng)
	return errCrashed
}

func (m *crashingFS) OpenFile(name string, flag int) (file storage.File, err error) {
	if flag == os.O_RDONLY {
		return m.FS.OpenFile(name, flag)
	}
	err = m.change(memfs.Op{Kind: memfs.Open, Name: name}, func() (err error) {
		file, err = m.FS.OpenFile(name, flag)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &crashingFile{file, m, name}, nil
}

func (m *crashingFS) Remove(name string) error {
	return m.change(memfs.Op{Kind: memfs.Remove, Name: name}, func() error { return m.FS.Remove(name) })
}

func (m *crashingFS) Rename(from, to string) error {
	return m.change(memfs.Op{Kind: memfs.Rename, Name: to}, func() error { return m.FS.Rename(from, to) })
}

func (m *crashingFS) SyncDir(dir string) error {
	return m.change(memfs.Op{Kind: memfs.SyncDir, Name: dir}, func() error { return m.FS.SyncDir(dir) })
}

type crashingFile struct {
	storage.File
	fs   *crashingFS
	name string
}

func (f *crashingFile) WriteAt(p []byte, off int64) (int, error) { return f.WritevAt([][]byte{p}, off) }

func (f *crashingFile) WritevAt(bufs [][]byte, off int64) (n int, err error) {
	err = f.fs.change(memfs.Op{Kind: memfs.Write, Name: f.name, Off: off}, func() (err error) {
		n, err = f.File.WritevAt(bufs, off)
		return err
	})
	return n, err
}

func (f *crashingFile) Sync() error {
	return f.fs.change(memfs.Op{Kind: memfs.Sync, Name: f.name}, f.File.Sync)
}

func (f *crashingFile) Preallocate(n int64) error {
	return f.fs.change(memfs.Op{Kind: memfs.Preallocate, Name: f.name}, func() error { return f.File.Preallocate(n) })
}

func (f *crashingFile) Truncate(size int64) error {
	return f.fs.change(memfs.Op{Kind: memfs.Write, Name: f.name}, func() error { return f.File.Truncate(size) })
}

// seedOffset returns the number in VSRENGINE_LUCK. It is the second seed of the random
// generators.
func seedOffset() uint64 {
	n, _ := strconv.ParseUint(os.Getenv("VSRENGINE_LUCK"), 10, 64)
	return n
}

// withLedger runs a test with a cluster and a ledger in virtual time.
func withLedger(t *testing.T, n int, seed uint64, f func(t *testing.T, l *ledger)) {
	t.Helper()
	bubble(t, n, func(t *testing.T, c *cluster) {
		c.rng = rand.New(rand.NewPCG(seed, seedOffset()))
		f(t, newLedger(c))
	})
}
