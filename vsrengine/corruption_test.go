package vsrengine

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/storage/memfs"
)

// region is a range of bytes in a file that have a common purpose.
type region struct {
	file, what string
	from, n    int
}

func (r region) String() string { return r.file + ": " + r.what }

// Sizes in the disk format; see docs/internals/vsr-formats.md.
const (
	alignBytes  = 64
	markBytes   = 64
	prefixBytes = 56
	headerBytes = 72
	segHeader   = 72
	segSecond   = 2048
	segBlock    = 4096
	twinBytes   = 32
	witnessRoom = 4096 // room at the end of each half of the boot file, for a mark of the log's end
	pieceLen    = 64 << 10
	trailerLen  = 32
)

// regionsOf lists every region of every file of a replica's directory.
func regionsOf(t *testing.T, fs *memfs.FS) (out []region) {
	t.Helper()
	for _, dir := range []string{"replica", "replica/log", "replica/snap"} {
		names, err := fs.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			file := path.Join(dir, name)
			b := fs.Bytes(file)
			switch {
			case name == "format" || name == "boot" || name == "record":
				out = append(out, twinRegions(file, b)...)
			case strings.HasSuffix(name, ".seg"):
				out = append(out, segmentRegions(file, b)...)
			case strings.HasSuffix(name, ".snap"):
				out = append(out, snapshotRegions(file, b)...)
			case name == "lock": // it holds no data
			case name == "executed":
				out = append(out, region{file, "content", 0, len(b)})
			default:
				t.Errorf("unexpected file %s", file)
			}
		}
	}
	return out
}

func twinRegions(file string, b []byte) (out []region) {
	for i := range 2 {
		at := i * len(b) / 2
		n := int(binary.LittleEndian.Uint64(b[at+16:]))
		out = append(out, region{file, fmt.Sprintf("copy %d, head", i+1), at, twinBytes})
		out = append(out, region{file, fmt.Sprintf("copy %d, content", i+1), at + twinBytes, n})
		if path.Base(file) == "boot" {
			out = append(out, region{file, fmt.Sprintf("mark %d of the log's end", i+1), at + len(b)/2 - witnessRoom, markBytes})
		}
	}
	return out
}

func segmentRegions(file string, b []byte) []region {
	out := []region{{file, "header, first copy", 0, segHeader}, {file, "header, second copy", segSecond, segHeader}}
	for at := segBlock; at+alignBytes <= len(b); at += alignBytes {
		switch string(b[at : at+4]) {
		case "DJM1":
			out = append(out, region{file, fmt.Sprintf("mark at %d", at), at, markBytes})
		case "DJR1":
			n := int(binary.LittleEndian.Uint32(b[at+4:]))
			op := binary.LittleEndian.Uint64(b[at+24:])
			out = append(out, region{file, fmt.Sprintf("op %d, prefix", op), at, prefixBytes})
			out = append(out, region{file, fmt.Sprintf("op %d, header", op), at + prefixBytes, headerBytes})
			if n > headerBytes {
				out = append(out, region{file, fmt.Sprintf("op %d, body", op), at + prefixBytes + headerBytes, n - headerBytes})
			}
		}
	}
	return out
}

func snapshotRegions(file string, b []byte) []region {
	trailer := len(b) - trailerLen
	payload := int(binary.LittleEndian.Uint64(b[trailer+8:]))
	table := (payload + pieceLen - 1) / pieceLen * 8
	return []region{
		{file, "payload", 0, payload}, {file, "table", payload, table},
		{file, "envelope", payload + table, trailer - payload - table}, {file, "trailer", trailer, trailerLen},
	}
}

// corrupt changes a random byte of a region.
func (l *ledger) corrupt(fs *memfs.FS, r region) {
	l.T.Helper()
	if !fs.Flip(r.file, int64(r.from+l.rng.IntN(r.n)), byte(1+l.rng.IntN(255))) {
		l.T.Fatalf("%s: the file has no such byte", r)
	}
}

// logCapture keeps the warnings and errors that an engine logs.
type logCapture struct {
	mu    sync.Mutex
	lines []string
}

func (x *logCapture) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}
func (x *logCapture) WithAttrs([]slog.Attr) slog.Handler { return x }
func (x *logCapture) WithGroup(string) slog.Handler      { return x }

func (x *logCapture) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	r.Attrs(func(a slog.Attr) bool { line += " " + a.String(); return true })
	x.mu.Lock()
	defer x.mu.Unlock()
	x.lines = append(x.lines, line)
	return nil
}

// damage returns the log lines about damage since the last call.
func (x *logCapture) damage() (out []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, line := range x.lines {
		if strings.Contains(line, "damaged") || strings.Contains(line, "cannot be read") {
			out = append(out, line)
		}
	}
	x.lines = nil
	return out
}

func (l *ledger) captureLogs() map[*node]*logCapture {
	out := map[*node]*logCapture{}
	for _, n := range l.Nodes {
		out[n] = &logCapture{}
		if n.Config.Logger == nil {
			n.Config.Logger = slog.New(out[n])
		}
	}
	return out
}

// untilHealed waits until a replica has repaired all damage that it knows of.
func (l *ledger) untilHealed(n *node) {
	l.T.Helper()
	l.Until(string(n.ID)+" is healed", func() bool {
		damaged := true
		err := n.E.runInLoop(func() error { damaged = n.E.core.Status().Damaged; return nil })
		return err == nil && !damaged && n.E.journal.Stats().Damaged == 0
	})
	if why := n.E.Status().Warning; why != "" {
		l.T.Errorf("%s is healed but still warns: %s", n.ID, why)
	}
}

// savedDisks are the disks of a stopped group, and the commands that they hold.
type savedDisks struct {
	disks []*memfs.FS
	truth map[engine.Position]string
	acked map[engine.Position]string
	ref   uint64
}

// saveDisks creates disks with all kinds of data: snapshots that the replica took, a
// snapshot that it received, and entries from before and after the snapshots. The
// entries are from several views, and some of them are superseded.
func saveDisks(t *testing.T, n int) (s *savedDisks) {
	t.Helper()
	withLedger(t, n, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(3)
		if n > 1 {
			if err := l.Leader().E.Transfer(t.Context(), ""); err != nil {
				t.Fatal(err)
			}
			l.restart(l.leaveBehind())
			l.checkAgreement()
		}
		for _, n := range l.Nodes {
			l.mustSnapshot(n)
		}
		l.commit(4)
		l.checkAgreement()
		s = &savedDisks{truth: l.truth, acked: l.acked, ref: l.Ref}
		for _, n := range l.Nodes {
			l.stop(n)
			s.disks = append(s.disks, n.fs)
		}
	})
	return s
}

// run runs a test on copies of the disks.
func (s *savedDisks) run(t *testing.T, seed uint64, f func(t *testing.T, l *ledger)) {
	t.Helper()
	withLedger(t, len(s.disks), seed, func(t *testing.T, l *ledger) {
		for i, n := range l.Nodes {
			n.fs = s.disks[i].Clone()
		}
		l.truth, l.acked, l.Ref = maps.Clone(s.truth), maps.Clone(s.acked), s.ref
		f(t, l)
	})
}

// damageCount counts the outcomes of corrupted regions.
type damageCount struct{ reported, repaired, harmless int }

// TestEveryRegionFlippedAtRest_extended corrupts a byte in every region of a directory, one at a
// time, while the replica is stopped.
func TestEveryRegionFlippedAtRest_extended(t *testing.T) {
	t.Parallel()
	s := saveDisks(t, 3)
	var c damageCount
	for i := range s.disks {
		for k, r := range regionsOf(t, s.disks[i]) {
			if k%3 == i && k/3%race.Fewer == 0 {
				s.run(t, uint64(k), func(t *testing.T, l *ledger) { c.checkHealing(l, map[*node]region{l.Nodes[i]: r}) })
			}
		}
	}
	if t.Logf("%+v", c); c.reported == 0 || c.repaired == 0 {
		t.Error("one of the outcomes never occurred, so the test does not cover it")
	}
}

// TestEveryRegionFlippedEverywhere_extended corrupts a different region on each of the three
// replicas at the same time. They must heal each other, because good copies of
// everything still exist.
func TestEveryRegionFlippedEverywhere_extended(t *testing.T) {
	t.Parallel()
	s := saveDisks(t, 3)
	var all [3][]region
	for i := range s.disks {
		all[i] = regionsOf(t, s.disks[i])
	}
	var c damageCount
	for k := 0; k < max(len(all[0]), len(all[1]), len(all[2])); k += race.Fewer {
		s.run(t, uint64(k), func(t *testing.T, l *ledger) {
			corrupted := map[*node]region{}
			for i, n := range l.Nodes {
				corrupted[n] = all[i][(k+i*len(all[i])/3)%len(all[i])]
			}
			c.checkHealing(l, corrupted)
		})
	}
	t.Logf("%+v", c)
}

// checkHealing corrupts regions of stopped replicas, starts all replicas, and checks
// that they heal.
func (c *damageCount) checkHealing(l *ledger, corrupted map[*node]region) {
	l.T.Helper()
	logs := l.captureLogs()
	for _, n := range l.Nodes {
		if r, ok := corrupted[n]; ok {
			l.corrupt(n.fs, r)
		}
	}
	l.Start()
	for _, n := range l.Nodes {
		r, ok := corrupted[n]
		disk := n.idleDisk()
		lines := logs[n].damage()
		switch {
		case len(lines) > 0 && !ok:
			l.T.Errorf("%s is undamaged but reports %q", n.ID, lines)
		case len(lines) > 0:
			c.reported++
		case ok && copiesEqual(disk, r):
			c.repaired++
		case ok && isRedundant(r):
			c.harmless++
		case ok:
			l.T.Errorf("nothing was logged about %s", r)
		}
	}
	l.checkAgreement()
	for _, n := range l.Nodes {
		if _, ok := corrupted[n]; ok {
			l.untilHealed(n)
			l.mustSnapshot(n) // as the host does from time to time
		}
	}
	l.checkAgreement()
	for n := range corrupted {
		l.untilHealed(n)
		l.stop(n)
	}
	for n := range corrupted {
		n.Start()
	}
	l.checkAgreement()
	for _, n := range l.Nodes {
		if lines := logs[n].damage(); len(lines) > 0 {
			l.T.Errorf("%s: damage after healing and a restart: %q", n.ID, lines)
		}
	}
	if l.T.Failed() {
		l.T.Fatalf("corrupted: %v", corrupted)
	}
}

// copiesEqual reports whether both copies in a file are equal, that is, whether opening
// the directory has repaired the damaged copy.
func copiesEqual(fs *memfs.FS, r region) bool {
	b := fs.Bytes(r.file)
	second, n := len(b)/2, len(b)/2
	if path.Base(r.file) == "boot" {
		n -= witnessRoom
	}
	return path.Ext(r.file) == "" && string(b[:n]) == string(b[second:second+n])
}

// isRedundant reports whether damage to the region may stay unnoticed, because other
// data replaces the region or because nothing has read it yet. For example, a
// snapshot's payload is verified only when it is read.
func isRedundant(r region) bool {
	return strings.HasPrefix(r.what, "mark") || strings.Contains(r.what, "copy") && path.Ext(r.file) == ".seg" || r.what == "payload"
}
