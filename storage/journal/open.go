package journal

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Found is the contents of a directory at Open.
type Found struct {
	State  vsr.State // everything except Incarnation
	Record []byte    // with FormatPlain, the owner's own bytes in place of a view record
	Boot   uint64    // how often the directory was opened, including this time; already durable
	Report Report
}

// Report describes the log as Open found it. The log consists of records and marks: each write
// begins with a mark (scan.go).
type Report struct {
	Segments   int
	Records    int // readable
	Damaged    int // unreadable, and reported in State
	Healed     int // unreadable, but not needed, because the replica has repaired its log since the damage
	Unreadable int // blocks with read errors
	Torn       int // records and marks of an interrupted write after the end; dropped
	Strays     int // intact records and marks whose record numbers do not fit their positions; ignored
	End        uint64
	Took       time.Duration
}

// Open opens a replica's directory and returns its contents. The directory stays locked
// until Close. The new boot count is durable before Open returns.
func Open(c Config) (*Journal, Found, error) {
	c.setDefaults()
	if err := c.check(); err != nil {
		return nil, Found{}, err
	}
	j, found, err := open(&c)
	if err != nil {
		return nil, Found{}, fmt.Errorf("journal: open %s: %w", c.Dir, err)
	}
	return j, found, nil
}

func open(c *Config) (*Journal, Found, error) {
	if is, err := Formatted(c.FS, c.Dir); err != nil {
		return nil, Found{}, err
	} else if !is {
		return nil, Found{}, c.whyNotFormatted()
	}
	held, err := c.lock()
	if err != nil {
		return nil, Found{}, err
	}
	o := &opening{c: c, began: time.Now()}
	o.onError(func() { _ = held.Close() })
	if err := c.syncNames(); err != nil { // if Format was interrupted, the names may not be durable yet
		o.cleanup()
		return nil, Found{}, err
	}
	j, found, err := o.open()
	if err != nil {
		o.cleanup()
		return nil, Found{}, err
	}
	j.dirLock = held
	j.begin()
	return j, found, nil
}

// opening is the state of a call of Open.
type opening struct {
	c        *Config
	began    time.Time
	cleanups []func()

	seed, headSeed uint64
	record         *twin.File
	bootTwin       *twin.File
	boot           boot
	segs           []*segment
	oldFiles       []oldFile
	snaps          []*snapshotFile
	lostFiles      []string
	scan           *scan
	report         Report
	isEndLost      bool // the shared log has lost writes of this journal, or may have
	foundEnd       cut  // if isEndLost: the end of the records that were found
}

func (o *opening) onError(f func()) { o.cleanups = append(o.cleanups, f) }

func (o *opening) cleanup() {
	for _, f := range slices.Backward(o.cleanups) {
		f()
	}
}

func (o *opening) open() (*Journal, Found, error) {
	c := o.c
	if err := c.readFormat(); err != nil {
		return nil, Found{}, err
	}
	o.setSeeds()
	var err error
	if o.bootTwin, o.boot, err = c.readBoot(o.seed); err != nil {
		return nil, Found{}, err
	}
	o.onError(func() { _ = o.bootTwin.Close() })
	record, rec, encoded, err := c.readRecord(o.seed)
	if err != nil {
		return nil, Found{}, err
	}
	o.record = record
	o.onError(func() { _ = record.Close() })
	if err := o.applyOwnBacklog(); err != nil {
		return nil, Found{}, err
	}
	if err := o.readData(); err != nil {
		return nil, Found{}, err
	}
	if o.scan.record > record.Number {
		return nil, Found{}, fmt.Errorf("the log was written after record %d, found %d: %w", o.scan.record, record.Number, ErrRecordDamaged)
	}
	if err := o.saveOpening(encoded); err != nil {
		return nil, Found{}, err
	}
	return o.finish(rec, encoded)
}

func (o *opening) setSeeds() {
	c := o.c
	o.seed, o.headSeed = seedOf(c.Cluster, c.Group, c.Replica), vsr.Seed(c.Cluster, c.Group)
}

// readData reads the snapshots and the log.
func (o *opening) readData() (err error) {
	if o.snaps, o.lostFiles, err = o.c.openSnapshots(o.headSeed); err != nil {
		return err
	}
	o.onError(func() {
		for _, s := range o.snaps {
			_ = s.f.Close()
		}
	})
	if len(o.snaps) > 0 { // the last process may have ended before it synced a name, and the owner will trim the log up to it
		if err := o.c.FS.SyncDir(filepath.Join(o.c.Dir, snapDir)); err != nil {
			return fmt.Errorf("make the names of the snapshots durable: %w", err)
		}
	}
	return o.readLog()
}

// finish returns the journal and what it has found.
func (o *opening) finish(rec *vsr.Record, encoded []byte) (*Journal, Found, error) {
	j, err := o.newJournal()
	if err != nil {
		return nil, Found{}, err
	}
	found := Found{State: o.state(rec), Boot: o.boot.count, Report: o.report}
	if o.c.Plain {
		found.Record = encoded
	}
	return j, found, nil
}

func (o *opening) state(rec *vsr.Record) vsr.State {
	st := vsr.State{Record: rec, Slots: o.scan.slots, Unplaced: o.scan.unplaced, SnapshotDamaged: len(o.lostFiles) > 0}
	st.Executed = o.c.readExecuted(o.seed)
	for _, s := range o.snaps {
		st.Snapshots = append(st.Snapshots, s.meta)
	}
	return st
}

func (o *opening) readLog() error {
	var err error
	if !o.c.Memory {
		if o.segs, o.oldFiles, err = o.c.openSegments(o.boot.first); err != nil {
			return err
		}
	}
	o.onError(func() { closeAll(o.segs) })
	if err := o.scanLog(); err != nil {
		return err
	}
	s := o.scan
	o.report.Segments, o.report.Records, o.report.End = len(o.segs), s.good, s.end
	o.report.Torn, o.report.Strays, o.report.Took = s.torn, s.strays, time.Since(o.began)
	for i := range s.damaged {
		if d := &s.damaged[i]; d.healed {
			o.report.Healed++
		} else {
			o.report.Damaged++
			o.c.Logger.Warn("journal: a record is damaged", "dir", o.c.Dir, "number", d.seq, "op", d.op, "position", d.pos)
		}
	}
	return nil
}

// saveOpening makes the new boot count and the end of the log durable. Open calls it
// after all checks, so a refused directory stays unchanged, except that a damaged copy
// of its format file may have been repaired.
func (o *opening) saveOpening(record []byte) error {
	if err := o.record.Repair(record); err != nil {
		return fmt.Errorf("repair the view record: %w", err)
	}
	if err := o.bootTwin.Repair(o.boot.append(nil)); err != nil {
		return fmt.Errorf("repair the boot counter: %w", err)
	}
	o.countOpening()
	attached := o.boot.attached
	o.boot.attached = sharedlog.ID{}
	if err := o.bootTwin.Write(o.boot.append(nil)); err != nil {
		return fmt.Errorf("write the boot counter: %w", err)
	}
	if attached != (sharedlog.ID{}) && o.c.SharedLog != nil {
		o.c.SharedLog.Applied(attached)
	}
	return nil
}

func (o *opening) countOpening() {
	o.boot.count++
	if o.isEndLost { // the pieces of a torn write must stay void, although they lie before the next cut
		o.foundEnd.boot = o.boot.count
		o.boot.addCut(o.foundEnd)
	}
	o.boot.addCut(cut{pos: o.scan.end, boot: o.boot.count, tail: o.scan.tail})
}

func (o *opening) scanLog() error {
	o.scan = newScan(o.seed, o.headSeed, &o.boot)
	var largest uint64
	for _, g := range o.segs {
		largest = max(largest, g.size)
	}
	buf := make([]byte, largest)
	late := len(o.segs) - 2*readyMax - 2
	var unreadable []uint64
	for i, g := range o.segs {
		if i >= late {
			g.f.Uncache(0, int64(g.size)) // read from the disk: the system's cache may hold bytes that were never synced
		}
		buf = buf[:g.size]
		unreadable = append(unreadable, g.read(buf, 0)...)
		o.scan.segment(g.base, buf)
	}
	if o.bootTwin != nil { // nil: the directory is being created
		w := readWitness(o.bootTwin.Raw, o.seed)
		o.scan.record = max(o.scan.record, w.record)
		if w.synced > o.scan.attested {
			o.scan.attest(w.synced, &w.before)
		}
	}
	o.scan.finish()
	o.report.Unreadable = len(unreadable)
	if err := checkEndIsReadable(unreadable, o.scan.end); err != nil {
		return err
	}
	if o.isEndLost {
		o.foundEnd = cut{pos: o.scan.end, tail: o.scan.tail}
		o.scan.loseEnd()
	}
	return nil
}

// checkEndIsReadable refuses a log that may go on in unreadable blocks. The error may pass, and the opening's cut would
// make their writes void permanently. One block is what a power cut can leave of an interrupted write.
func checkEndIsReadable(unreadable []uint64, end uint64) error {
	after := slices.DeleteFunc(unreadable, func(pos uint64) bool { return pos+block <= end })
	if len(after) > 1 {
		return fmt.Errorf("%d blocks at the end of the log cannot be read, and may hold acknowledged entries: check the disk; if the error stays, %s", len(after), keepAndReplace)
	}
	return nil
}

func (o *opening) newJournal() (*Journal, error) {
	s := o.scan
	j := &Journal{
		c: *o.c, seed: o.seed, headSeed: o.headSeed, start: time.Now(),
		writerWake: make(chan struct{}, 1), janitorWake: make(chan struct{}, 1), prepared: make(chan struct{}, 1),
		quit: make(chan struct{}), writeLock: make(chan struct{}, 1), bootLock: make(chan struct{}, 1), filling: make(chan struct{}, 1), written: make(chan struct{}), idle: time.NewTimer(math.MaxInt64),
		executedDue: time.NewTimer(math.MaxInt64), logEnd: s.end, marked: s.end, tail: s.tail, batch: batch{seed: o.seed}, record: o.record,
		bootCount: o.boot.count, bootState: o.boot, bootTwin: o.bootTwin, index: s.index, oldFiles: o.oldFiles, snaps: o.snaps, lostFiles: o.lostFiles,
	}
	if o.c.Memory {
		j.large.Store(true)
		return j, nil
	}
	err := o.sortSegments(j)
	if !o.c.Plain && (o.c.SmallBatch == 0 || o.c.enoughReady(j.ready, true)) {
		j.largeWanted.Store(true)
		j.large.Store(true)
	}
	if err != nil || len(j.segs) > 0 {
		return j, err
	}
	// This is the first opening, or every segment of the log is lost.
	g, err := o.c.makeSegment(j.nextBase, o.c.sizeAfter(0, 0, j.large.Load()), "")
	if err != nil {
		return nil, fmt.Errorf("make a segment of the log: %w", err)
	}
	g.firstSeq = j.tail.seq
	j.segs = []*segment{g}
	o.segs = append(o.segs, g)
	j.cur, j.at, j.nextBase = g, g.base+block, g.end()
	return j, nil
}

// sortSegments separates the segments with records from those that were only prepared,
// and finds the place of the next write. A prepared segment that cannot continue the log is
// removed at once, because a new segment may need its file name.
func (o *opening) sortSegments(j *Journal) error {
	next := max(roundUp(j.logEnd, block), o.boot.first)
	n := len(o.segs)
	for n > 0 && o.segs[n-1].base >= next && o.segs[n-1].base > 0 {
		n--
	}
	if n == 0 && len(o.segs) > 0 && o.segs[0].base == next {
		n = 1 // an empty segment at the place where the log begins
	}
	j.segs = o.segs[:n:n]
	numberSegments(j.index, j.segs, j.tail.seq)
	j.nextBase = next
	if n > 0 {
		j.cur = j.segs[n-1]
		j.at = min(max(next, j.cur.base+block), j.cur.end())
		j.nextBase = max(j.cur.end(), next)
	}
	for _, g := range o.segs[n:] {
		if g.headerOK && g.base == j.nextBase && g.size >= 2*block {
			j.ready = append(j.ready, g)
			j.nextBase = g.end()
			continue
		}
		if err := o.c.FS.Remove(segmentName(o.c.Dir, g.base)); err != nil {
			return fmt.Errorf("remove an unused segment: %w", err)
		}
		_ = g.f.Close()
	}
	return nil
}

// numberSegments sets the first record number and the highest op of each segment. A
// lost record of unknown position counts as part of the segment that has the record
// before it.
func numberSegments(x *index, segs []*segment, next uint64) {
	if len(segs) == 0 {
		return
	}
	i := 0
	segs[0].firstSeq = x.first
	for seq := x.first; seq < x.next; seq++ {
		r := x.at(seq)
		for i+1 < len(segs) && r.pos >= segs[i+1].base {
			i++
			segs[i].firstSeq = seq
		}
		segs[i].top = max(segs[i].top, r.op)
	}
	for i++; i < len(segs); i++ {
		segs[i].firstSeq = next
	}
}

func (j *Journal) begin() {
	j.c.warnOfCopies()
	j.idle.Stop()
	j.sharing.start(j)
	if j.cur != nil {
		j.left.Store(int64(j.cur.end() - j.at))
	}
	go j.write()
	j.background.Add(1)
	go j.janitor()
	if j.c.ScrubBytes > 0 {
		j.background.Add(1)
		go j.scrub()
	}
	j.register(true)
	notify.Poke(j.janitorWake)
}
