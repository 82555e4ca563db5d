package journal

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Inspect prints the contents of a replica's directory, and how Open would interpret
// them. It changes nothing and takes no lock, so if the directory is in use, a write in
// progress may be printed as torn. Damage is printed; an error means that the directory
// cannot be read at all.
func Inspect(fsys FS, dir string, w io.Writer) error { return InspectWith(fsys, dir, w, nil) }

// InspectWith is Inspect for a caller that can read the entries. Below each intact record it prints what
// the function "note" returns, unless that is "".
func InspectWith(fsys FS, dir string, w io.Writer, note func(*vsr.Entry) string) error {
	out := bufio.NewWriter(w)
	v := &inspection{c: Config{FS: fsys, Dir: dir}, out: out, note: note}
	err := v.all()
	if flushed := out.Flush(); err == nil {
		err = flushed
	}
	if err != nil {
		return fmt.Errorf("journal: inspect %s: %w", dir, err)
	}
	return nil
}

type inspection struct {
	c        Config // names the replica, if it is known
	known    bool
	out      *bufio.Writer
	note     func(*vsr.Entry) string // may be nil
	boot     boot
	bootLost bool // the boot file cannot be read
	witness  mark

	deferred  []sharedlog.Write
	isEndLost bool       // in the shared log
	segs      []*segment // closed
}

func (v *inspection) printf(format string, args ...any) { fmt.Fprintf(v.out, format+"\n", args...) }

func (v *inspection) all() error {
	if _, err := v.c.FS.ReadDir(v.c.Dir); err != nil {
		return err
	}
	v.format()
	v.witness = witnessIn(&v.c) // before the files are listed, so that those of a log in use have reached it
	bases := v.segmentBases()
	if !v.known {
		v.identifyFromSegment(bases)
	}
	v.bootCounter()
	v.sharedLog()
	v.record()
	if !v.c.Memory {
		v.log(bases)
	}
	v.snapshots()
	return nil
}

// twin prints the state of both copies of a file, and returns the newest value.
func (v *inspection) twin(name string, layout twin.Layout) (payload []byte, ok bool) {
	f, err := v.c.FS.OpenFile(filepath.Join(v.c.Dir, name), os.O_RDONLY)
	if err != nil {
		v.printf("%s: %v", name, err)
		return nil, false
	}
	defer f.Close()
	copies, newest := twin.Read(f, layout)
	for i, c := range copies {
		if c.Err != nil {
			v.printf("%s: copy %d: DAMAGED: %v", name, i+1, c.Err)
		} else {
			v.printf("%s: copy %d: intact, number %d, %d bytes", name, i+1, c.Number, len(c.Payload))
		}
	}
	if newest < 0 {
		return nil, false
	}
	return copies[newest].Payload, true
}

func (v *inspection) format() {
	payload, ok := v.twin(formatName, formatLayout)
	if !ok {
		return
	}
	found, err := decodeFormat(payload)
	if err != nil {
		v.printf("  %v", err)
		return
	}
	found.FS, found.Dir = v.c.FS, v.c.Dir
	v.c, v.known = found, true
	v.printf("  cluster %s group %s", idText(found.Cluster), idText(found.Group))
	v.printf("  node %q replica %d memory %t pipeline_max %d batch_bytes_max %d", found.Node, uint64(found.Replica), found.Memory, found.PipelineMax, found.BatchBytesMax)
}

// identifyFromSegment finds out from a segment's header which replica the directory
// belongs to. It is used if the format file is lost.
func (v *inspection) identifyFromSegment(bases []uint64) {
	for _, base := range bases {
		f, err := v.c.FS.OpenFile(segmentName(v.c.Dir, base), os.O_RDONLY)
		if err != nil {
			continue
		}
		b := make([]byte, block)
		_, _ = f.ReadAt(b, 0)
		_ = f.Close()
		for _, b := range [][]byte{b, b[headerCopy:]} {
			if _, whose, ok := decodeSegmentHeader(b); ok {
				v.c.Cluster, v.c.Group, v.c.Replica = whose.Cluster, whose.Group, whose.Replica
				v.printf("according to a segment: cluster %s group %s replica %d", idText(v.c.Cluster), idText(v.c.Group), uint64(v.c.Replica))
				return
			}
		}
	}
	v.printf("the owner of the directory is unknown, so nothing below can be verified")
}

func (v *inspection) seed() uint64 { return seedOf(v.c.Cluster, v.c.Group, v.c.Replica) }

func (v *inspection) bootCounter() {
	payload, ok := v.twin(bootName, bootLayout(v.seed()))
	if ok {
		v.boot, ok = decodeBoot(payload)
	}
	if v.bootLost = !ok; v.bootLost {
		v.printf("  so the beginning of the log is unknown, and settled damage is shown as damage")
		return
	}
	v.printf("  opened %d times; the log begins at %d with record %d", v.boot.count, v.boot.first, v.boot.firstSeq)
	for _, c := range v.boot.cuts {
		v.printf("  opening %d found the end at %d; record %d is next", c.boot, c.pos, c.tail.seq)
	}
	for _, h := range v.boot.healed {
		v.printf("  settled damage: records %d to %d", h.from, h.to-1)
	}
}

// sharedLog finds the writes that the segments may lack.
func (v *inspection) sharedLog() {
	if v.boot.attached == (sharedlog.ID{}) {
		return
	}
	b, err := sharedLogAbove(v.c.FS, v.c.Dir)
	writes, known := b.Of(v.boot.attached)
	if err == nil && !known {
		err = errors.New("no directory above this one has it")
	}
	err = cmp.Or(err, b.Damage())
	v.deferred, v.isEndLost = writes, err != nil
	v.printf("  attached to the node's shared log, which has %d of the writes below", len(writes))
	if err != nil {
		v.printf("  shared log: DAMAGED, so the end of this log is unknown: %v", err)
	}
}

// recordSlot returns the size of one copy of the view record. The size follows from the
// format file. If that file cannot be read, the size is half of the view record's file.
func (v *inspection) recordSlot() int64 {
	if v.known {
		return v.c.recordSlot()
	}
	f, err := v.c.FS.OpenFile(filepath.Join(v.c.Dir, recordName), os.O_RDONLY)
	if err != nil {
		return formatSlot
	}
	defer f.Close()
	size, _ := f.Size()
	return max(size/2, formatSlot)
}

func (v *inspection) record() {
	payload, ok := v.twin(recordName, recordLayout(v.recordSlot(), v.seed()))
	if !ok {
		return
	}
	if v.c.Plain {
		v.printf("  %q", payload)
		return
	}
	r, _, err := vsrwire.DecodeRecord(payload)
	if err != nil {
		v.printf("  %v", err)
		return
	}
	v.printf("  view %s virgin %t", r.View, r.Virgin)
	v.members(&r.Members)
	if l := r.Log; l != nil {
		v.printf("  log_view %s head %d begin %d first %d contiguous %d applied %d commit %d snapshot %d intact %t",
			l.LogView, l.Head, l.Begin, l.First, l.Contiguous, l.Applied, l.Commit, l.Snapshot, l.Intact)
		for i := range l.Headers {
			h := &l.Headers[i]
			v.printf("  header op %d view %s checksum %016x claim %d", h.Op, h.View, uint64(h.Checksum), l.Claims[i])
		}
	}
}

func (v *inspection) members(m *vsr.Membership) {
	v.printf("  epoch %d made by op %d lineage %016x", m.Epoch, m.Op, uint64(m.Lineage))
	for _, x := range m.Members {
		role := "voter"
		if x.Role == vsr.Learner {
			role = "learner"
		}
		v.printf("  member %d %s %q", uint64(x.ID), role, x.Name)
	}
}

func (v *inspection) segmentBases() (bases []uint64) {
	names, err := v.c.FS.ReadDir(filepath.Join(v.c.Dir, logDir))
	if err != nil {
		v.printf("log: %v", err)
	}
	for _, n := range names {
		if base, ok := numberOf(n, segSuffix); ok {
			bases = append(bases, base)
		} else {
			v.printf("log/%s: not a segment", n)
		}
	}
	return bases
}

// log prints every record and mark of every segment, and how the scan classified it.
func (v *inspection) log(bases []uint64) {
	if v.bootLost {
		v.boot.first, v.witness = v.lastGap(bases), mark{}
	}
	s := newScan(v.seed(), vsr.Seed(v.c.Cluster, v.c.Group), &v.boot)
	s.visit, s.note, s.bootLost = v.piece, v.note, v.bootLost
	for _, base := range bases {
		if err := v.segment(s, base); err != nil {
			v.printf("segment %016x: %v", base, err)
		}
	}
	s.finish(&v.witness)
	endLost := s.whyEndIsLost(v.segs)
	if endLost != nil {
		v.printf("log: DAMAGED, and its end is unknown: %v", endLost)
	}
	if v.isEndLost || endLost != nil {
		s.loseEnd(v.segs)
	}
	v.printf("log: ends at %d, record %d is next; %d readable, %d not, %d pieces torn, %d strays, unplaced damage %t",
		s.end, s.tail.seq, s.good, len(s.damaged), s.torn, s.strays, s.unplaced)
}

// witnessIn returns the witness of the directory, or the zero mark.
func witnessIn(c *Config) mark {
	f, err := c.FS.OpenFile(filepath.Join(c.Dir, bootName), os.O_RDONLY)
	if err != nil {
		return mark{}
	}
	defer f.Close()
	return readWitness(f, seedOf(c.Cluster, c.Group, c.Replica))
}

// lastGap returns the position of the first segment after the last gap between the log's files.
// Either the segments before the gap were trimmed, and their files are kept for reuse, or the file
// in the gap was lost.
func (v *inspection) lastGap(bases []uint64) (first uint64) {
	end := uint64(0)
	for _, base := range bases {
		if base != end {
			first = base
		}
		end = base + v.c.fileSize(segmentName(v.c.Dir, base))
	}
	return first
}

func (v *inspection) segment(s *scan, base uint64) error {
	f, err := v.c.FS.OpenFile(segmentName(v.c.Dir, base), os.O_RDONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	g := &segment{f: f, base: base, size: uint64(min(size, segmentBytesMax)) / block * block}
	header := "intact"
	if g.readHeader(&v.c); !g.headerOK {
		header = "DAMAGED"
	}
	buf := make([]byte, g.size)
	g.unreadable = g.read(buf, 0)
	for _, w := range v.deferred {
		overlay(buf, base, w)
	}
	v.printf("segment %016x: %d bytes, header %s, %d blocks unreadable%s", base, g.size, header, len(g.unreadable), v.skippedNote(base))
	if base >= v.boot.first {
		s.segment(base, buf)
		v.segs = append(v.segs, g)
	}
	return nil
}

// skippedNote tells why the records of a segment are not shown.
func (v *inspection) skippedNote(base uint64) string {
	switch {
	case base >= v.boot.first:
		return ""
	case v.bootLost:
		return ", probably trimmed, because a file after it is missing"
	}
	return ", trimmed"
}

func (v *inspection) piece(c class, it *item, d *damage) {
	if d != nil {
		v.damage(d)
		return
	}
	kind := [...]string{"mark", "good", "lost", "STRAY", "TORN"}[c]
	if it.mark {
		if c == classMark {
			kind = ""
		}
		v.printf("  %10d %s", it.pos, strings.TrimSpace(fmt.Sprintf("%s mark: synced up to %d, record %d is next, opening %d", kind, it.synced, it.before.seq, it.boot)))
		return
	}
	h := &it.header
	v.printf("  %10d %s record %d: op %d view %s kind %s checksum %016x parent %016x first %d count %d body %d bytes",
		it.pos, kind, it.before.seq, h.Op, h.View, h.Kind, uint64(h.Checksum), uint64(h.Parent), h.First, h.Count, it.size)
	if it.note != "" {
		v.printf("  %10s %s", "", it.note)
	}
}

func (v *inspection) damage(d *damage) {
	where, what := "         ?", "DAMAGED"
	if d.pos != 0 {
		where = fmt.Sprintf("%10d", d.pos)
	}
	if d.healed {
		what = "settled damage:"
	}
	op := "op unknown"
	if d.op != 0 {
		op = fmt.Sprintf("op %d", d.op)
	}
	v.printf("  %s %s record %d: %s checksum %016x", where, what, d.seq, op, uint64(d.sum))
}

func (v *inspection) snapshots() {
	names, err := v.c.FS.ReadDir(filepath.Join(v.c.Dir, snapDir))
	if err != nil {
		v.printf("snapshots: %v", err)
	}
	for _, n := range names {
		op, ok := numberOf(n, snapSuffix)
		if !ok {
			v.printf("snap/%s: not a snapshot", n)
			continue
		}
		if err := v.snapshot(filepath.Join(v.c.Dir, snapDir, n), vsr.Op(op)); err != nil {
			v.printf("snapshot %s: DAMAGED: %v", n, err)
		}
	}
}

func (v *inspection) snapshot(name string, op vsr.Op) error {
	s, err := v.c.openStored(name, op, vsr.Seed(v.c.Cluster, v.c.Group))
	if err != nil {
		return err
	}
	m := &s.meta
	v.printf("snapshot at op %d: view %s checksum %016x next %d, %d bytes of checksum %016x", op, m.Header.View, uint64(m.Header.Checksum), m.Next, m.Size, uint64(m.Sum))
	v.members(&m.Members)
	return errors.Join(s.verify(nil), s.f.Close())
}
