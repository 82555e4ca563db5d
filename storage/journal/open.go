package journal

import (
	"cmp"
	"errors"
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
	EndLost    error // why the log may have had more records, or nil; State.Unplaced is then true
	Took       time.Duration
}

// Open opens a replica's directory and returns its contents. The directory stays locked
// until Close. The new boot count is durable before Open returns. If the end of the log is lost, Open changes none
// of the log's files, and neither does the journal until its first write.
func Open(c Config) (*Journal, Found, error) {
	c.setDefaults()
	if err := c.check(); err != nil {
		return nil, Found{}, err
	}
	j, found, err := open(&c, 0)
	for try := 1; errors.Is(err, errEndUnreadable); try++ {
		time.Sleep(rereadAfter[try-1])
		j, found, err = open(&c, try)
	}
	if err != nil {
		return nil, Found{}, fmt.Errorf("journal: open %s: %w", c.Dir, err)
	}
	return j, found, nil
}

// rereadAfter has the pauses between the attempts to read the end of a log.
var rereadAfter = []time.Duration{100 * time.Millisecond, time.Second}

func open(c *Config, try int) (*Journal, Found, error) {
	if is, err := Formatted(c.FS, c.Dir); err != nil {
		return nil, Found{}, err
	} else if !is {
		return nil, Found{}, c.whyNotFormatted()
	}
	held, err := c.lock()
	if err != nil {
		return nil, Found{}, err
	}
	o := &opening{c: c, began: time.Now(), mayReread: try < len(rereadAfter)}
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
	c         *Config
	began     time.Time
	cleanups  []func()
	mayReread bool // an unreadable end fails this attempt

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
	endLost        error // why the end of the log is unknown, or nil (lostend.go)
	foundEnd       cut   // if the end is lost: the end of the records that were found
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
		if o.segs, o.oldFiles, err = o.c.openSegments(&o.boot); err != nil {
			return err
		}
	}
	o.onError(func() { closeAll(o.segs) })
	o.scanLog()
	if errors.Is(o.endLost, errEndUnreadable) && o.mayReread {
		return o.endLost
	}
	s := o.scan
	if o.endLost != nil {
		o.c.Logger.Warn("journal: the end of the log is unknown", "dir", o.c.Dir, "err", o.endLost)
		o.foundEnd, o.report.EndLost = cut{pos: s.end, tail: s.tail}, o.endLost
		s.loseEnd(o.segs)
	}
	o.report.Segments, o.report.Records, o.report.End = len(o.segs), s.good, s.end
	o.report.Torn, o.report.Strays, o.report.Took = s.torn, s.strays, time.Since(o.began)
	for i := range s.damaged {
		d := &s.damaged[i]
		if d.healed {
			o.report.Healed++
			continue
		}
		o.report.Damaged++
		if o.report.Damaged <= damageLoggedMax {
			o.c.Logger.Warn("journal: a record is damaged", "dir", o.c.Dir, "number", d.seq, "op", d.op, "position", d.pos)
		}
	}
	if more := o.report.Damaged - damageLoggedMax; more > 0 {
		o.c.Logger.Warn("journal: further records are damaged", "dir", o.c.Dir, "count", more)
	}
	return nil
}

// damageLoggedMax is how many damaged records an opening logs one by one. A lost file can have thousands.
const damageLoggedMax = 10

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
	attached, uncut := o.boot.attached, o.boot
	uncut.cuts = slices.Clone(uncut.cuts)
	o.countOpening()
	saved := &o.boot
	if o.endLost != nil {
		uncut.count = o.boot.count
		saved = &uncut
	}
	if err := o.bootTwin.Write(saved.append(nil)); err != nil {
		return fmt.Errorf("write the boot counter: %w", err)
	}
	if attached != saved.attached && o.c.SharedLog != nil {
		o.c.SharedLog.Applied(attached)
	}
	return nil
}

// countOpening adds this opening and its cuts to the boot state, and detaches it from the shared log.
func (o *opening) countOpening() {
	o.boot.count++
	o.boot.attached = sharedlog.ID{}
	if o.endLost != nil { // the pieces of a torn write must stay void, although they lie before the next cut
		o.foundEnd.boot = o.boot.count
		o.boot.addCut(o.foundEnd)
	}
	o.boot.addCut(cut{pos: o.scan.end, boot: o.boot.count, tail: o.scan.tail})
}

func (o *opening) scanLog() {
	o.scan = newScan(o.seed, o.headSeed, &o.boot)
	var largest uint64
	for _, g := range o.segs {
		largest = max(largest, g.size)
	}
	buf := make([]byte, largest)
	late := len(o.segs) - 2*readyMax - 2
	for i, g := range o.segs {
		if i >= late {
			g.f.Uncache(0, int64(g.size)) // read from the disk: the system's cache may hold bytes that were never synced
		}
		buf = buf[:g.size]
		g.unreadable = g.read(buf, 0)
		o.report.Unreadable += len(g.unreadable)
		o.scan.segment(g.base, buf)
	}
	var witness mark
	if o.bootTwin != nil { // nil: the directory is being created
		witness = readWitness(o.bootTwin.Raw, o.seed)
	}
	o.scan.finish(&witness)
	o.endLost = cmp.Or(o.endLost, o.scan.whyEndIsLost(o.segs))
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
	unused := o.sortSegments(j)
	if j.cur != nil && j.logEnd > j.cur.base+block { // the cut proves that the segment is in use
		j.witness.nextSeq = s.tail.seq
	}
	if !o.c.Plain && (o.c.SmallBatch == 0 || o.c.enoughReady(j.ready, true)) {
		j.largeWanted.Store(true)
		j.large.Store(true)
	}
	if o.endLost != nil {
		j.pendingCut.Store(&pendingCut{unused})
		return j, nil
	}
	return j, prepareFirstWrite(j, unused)
}

// prepareFirstWrite removes the unused files, because a new segment may need one of their names. It creates a segment at
// the first opening, and if all are lost.
func prepareFirstWrite(j *Journal, unused []string) error {
	if err := j.c.removeAll(unused); err != nil {
		return fmt.Errorf("remove an unused segment: %w", err)
	}
	if len(j.segs) > 0 {
		return nil
	}
	g, err := j.c.makeSegment(j.nextBase, j.c.sizeAfter(0, 0, j.large.Load()), "")
	if err != nil {
		return fmt.Errorf("make a segment of the log: %w", err)
	}
	g.firstSeq = j.tail.seq
	j.mu.Lock()
	defer j.mu.Unlock()
	j.segs = []*segment{g}
	j.cur, j.at, j.nextBase = g, g.base+block, g.end()
	j.left.Store(int64(g.size - block))
	return nil
}

// sortSegments separates the segments with records from those that were only prepared,
// and finds the place of the next write. It closes the prepared segments that cannot continue the log, and returns
// their names.
func (o *opening) sortSegments(j *Journal) (unused []string) {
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
		if g.headerOK && g.base == j.nextBase && g.size >= 2*block && len(g.unreadable) == 0 {
			j.ready = append(j.ready, g)
			j.nextBase = g.end()
			continue
		}
		unused = append(unused, segmentName(o.c.Dir, g.base))
		_ = g.f.Close()
	}
	return unused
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
	if j.pendingCut.Load() == nil {
		j.background.Go(j.janitor)
	}
	if j.c.ScrubBytes > 0 {
		j.background.Add(1)
		go j.scrub()
	}
	j.register(true)
	notify.Poke(j.janitorWake)
}
