package ledger

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// The names of the machines that groups can run. They differ only in their versions, "1" and "2".
const (
	OldMachine = "builtin:kv"
	NewMachine = "builtin:kv2"
)

// BrokenMachine has an invariant that never holds, so no group may change to it.
const BrokenMachine = "builtin:kv3"

var versions = map[string]string{OldMachine: "1", NewMachine: "2", BrokenMachine: "3"}

// VersionOf returns the version of one of these machines, or that in the name of a deployed one.
func VersionOf(machine string) string {
	if _, rest, deployed := strings.Cut(machine, "@"); deployed {
		version, _, _ := strings.Cut(rest, "+")
		return version
	}
	return versions[machine]
}

// Machine is the key-value machine, which tells the ledger all that it is given. Its snapshots
// begin with the serial number of their entry, and the states of its sides.
type Machine struct {
	*kv.Machine
	// Past and Checks may be set before the machine is opened.
	Past   Past
	Checks Checks

	sides                sides
	l                    *Ledger
	node, group, version string
	alive                func() bool
	installed            *installed
	resultBytes          int

	// The ledger's mutex guards the rest.
	at       *Entry
	history  *history // nil until the machine serves
	traced   *Entry   // the trace has the machine's way up to here
	tracedAt time.Time
	rot      Rot
}

// Factory makes the machines of a process. What they are given counts only while it is alive.
func (l *Ledger) Factory(node string, alive func() bool, group, name string) (fsm.Factory, error) {
	if VersionOf(name) == "" {
		return nil, fmt.Errorf("no machine is called %q", name)
	}
	return func(context.Context) (fsm.Machine, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		root, main, installed := l.entries[0], kv.New(), l.installedOn(node, group)
		installed.rewrote = false
		return &Machine{Machine: main, sides: newSides(main, feed.New(&l.Feed, group)), l: l, node: node, group: group, version: VersionOf(name), alive: alive, installed: installed, at: root, traced: root}, nil
	}, nil
}

func (m *Machine) String() string { return m.group + " on " + m.node }

// record calls the function under the ledger's mutex, if the machine's process is alive.
func (m *Machine) record(f func()) {
	m.l.mu.Lock()
	defer m.l.mu.Unlock()
	if m.alive() {
		f()
	}
}

// Open implements fsm.Machine.
func (m *Machine) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Process = &fsm.Process{SHA256: string(m.Build())}
	o.Capabilities.Seeded = true
	if o.Capabilities.CanonicalSnapshots = m.Checks.Hashes; m.Checks.File {
		o.CheckFile = m.checkFile
	}
	if o.Version = m.version; m.version == versions[BrokenMachine] {
		o.Invariant = func(context.Context, fsm.Step) error { return errors.New("it never holds") }
	}
	return o, err
}

// WitnessHistory is called by the replica before the machine serves.
func (m *Machine) WitnessHistory(group engine.GroupIdentity, id engine.UUID) {
	m.record(func() {
		m.l.trace.Printf(trace.Input, m.node, "%s: a machine of version %s begins at #%d in history %x", m.group, m.version, m.at.serial, id[:4])
		if m.version == versions[BrokenMachine] {
			m.l.fail(Agree, "%s serves, although its invariant is broken", m)
		}
		m.installed.serving = m
		m.holdState()
		m.history = m.l.enter(m, group, m.Past.Of(id))
		m.l.place(m)
	})
}

// Apply implements fsm.Machine.
func (m *Machine) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	m.spendCommands(ctx, len(b.Entries))
	if err := m.sides.apply(ctx, b, results); err != nil || len(b.Entries) == 0 {
		return err
	}
	if string(b.Host) == script.Host && m.history == nil {
		return nil // a copy in the dry run of an upgrade
	}
	digest, err := m.Digest(ctx)
	m.record(func() {
		if m.traced == m.at {
			m.l.untraced, m.tracedAt = append(m.l.untraced, m), time.Now()
		}
		for i, e := range b.Entries {
			m.at = m.l.executed(m, e, b.Seed, results[i])
			m.l.compareLimit(m)
		}
		if m.history != nil {
			m.l.place(m)
		}
		m.l.compare(m, digest)
		m.garble(b, results)
		m.rewrite(b, results)
		if time.Since(m.l.untraced[0].tracedAt) > time.Second {
			m.l.flush()
		}
	})
	return err
}

// Query implements fsm.Machine.
func (m *Machine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	return m.sides.machines[sideOf(q.Data)].Query(ctx, q)
}

// Flush writes into the trace how far each machine has come. The ledger does that about once a
// second.
func (l *Ledger) Flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush()
}

func (l *Ledger) flush() {
	for _, m := range l.untraced {
		l.trace.Printf(trace.Input, m.node, "%s: has gone from #%d to %s", m.group, m.traced.serial, m.at)
		m.traced = m.at
	}
	l.untraced = nil
}

// Snapshot implements fsm.Machine.
func (m *Machine) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.spendCapture(ctx)
	sides, err := m.sides.save(ctx, m.hasRot(RotInState))
	if err != nil {
		return nil, err
	}
	s, err := m.Machine.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	m.l.mu.Lock()
	defer m.l.mu.Unlock()
	m.installed.captures++
	return m.spoil(ctx, snapshot{s, append(head(uint64(m.at.serial), len(sides)), sides...)})
}

type snapshot struct {
	fsm.Snapshot
	head []byte
}

func head(serial uint64, sideBytes int) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, serial), uint64(sideBytes))
}

func (s snapshot) WriteTo(w io.Writer) (int64, error) {
	if _, err := w.Write(s.head); err != nil {
		return 0, err
	}
	n, err := s.Snapshot.WriteTo(w)
	return n + int64(len(s.head)), err
}

// Restore implements fsm.Machine.
func (m *Machine) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	var first struct{ Serial, SideBytes uint64 }
	if err := binary.Read(r, binary.BigEndian, &first); err != nil {
		return err
	}
	serial := first.Serial
	if err := m.spendLoad(ctx, serial, info.Index); err != nil {
		return err
	}
	info.Version, info.Size = kv.Version, -1
	if err := m.sides.restore(ctx, info, io.LimitReader(r, int64(first.SideBytes))); err != nil {
		return err
	}
	if err := m.Machine.Restore(ctx, info, r); err != nil {
		return err
	}
	digest, err := m.Digest(ctx)
	m.record(func() {
		if serial >= uint64(len(m.l.entries)) {
			m.l.fail(Agree, "%s was given a snapshot that no machine has written", m)
			return
		}
		m.l.flush()
		m.at = m.l.entries[serial]
		m.traced = m.at
		if info.Time < m.at.Time && m.l.group(m.group).expected[Restore] > 0 {
			m.at.setBack = true
		}
		m.l.trace.Printf(trace.Input, m.node, "%s: loads the snapshot of #%d, as number %d, time %d", m.group, serial, info.Index, info.Time)
		if info.Index < m.at.Number {
			m.l.fail(Agree, "%s was given the snapshot of %s as that of number %d", m, m.at, info.Index)
		}
		m.l.compare(m, digest)
	})
	return err
}
