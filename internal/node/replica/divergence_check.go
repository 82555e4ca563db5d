package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/inspect"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// This file is a replica's own part in the consistency checks, which compare whole states. The leader's is in
// divergence_lead.go, the decisions are in package digests, and DESIGN.md says why they are safe.

// A stateChecker knows what the present state machine has found, and runs one check at a time. It is safe for concurrent use.
type stateChecker struct {
	enabled  bool          // set once, before the applier starts; a Playback checks nothing
	copiedAt atomic.Uint64 // see divergence_check_copied.go

	mu          sync.Mutex
	job         *checkJob // nil once its goroutine has ended
	result      service.StateResult
	damage      string
	damagedFrom time.Time // when this state machine first met corruption
}

// A checkJob is one replica's work on one check.
type checkJob struct {
	at     engine.Position
	ctx    context.Context // ends when the result is no longer wanted
	cancel context.CancelFunc
	ended  chan struct{}
}

// begin returns a new job, or nil if the last has not ended. So a state machine that hangs collects only one.
func (c *stateChecker) begin(ctx context.Context, at engine.Position) *checkJob {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.job != nil {
		return nil
	}
	c.job = &checkJob{at: at, ended: make(chan struct{})}
	c.job.ctx, c.job.cancel = context.WithCancel(ctx)
	return c.job
}

// end keeps a job's result, unless the job was stopped.
func (c *stateChecker) end(j *checkJob, found service.StateResult) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if j.ctx.Err() == nil {
		if c.result = found; found.Err == "" || found.Finding != "" {
			c.damage = ""
		}
	}
	j.cancel()
	close(j.ended)
	c.job = nil
}

// stop makes the job end soon, without a result. It returns the job, or nil if there is none.
func (c *stateChecker) stop() *checkJob {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.job != nil {
		c.job.cancel()
	}
	return c.job
}

// reset is called before a state machine is closed: what was found of it says nothing of the next.
func (c *stateChecker) reset() {
	c.stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.result, c.damage, c.damagedFrom = service.StateResult{}, "", time.Time{}
}

// noteDamage returns for how long the state machine has been meeting corruption, and whether the status has changed.
func (c *stateChecker) noteDamage(text string) (lasted time.Duration, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.damagedFrom.IsZero() {
		c.damagedFrom = time.Now()
	}
	if isNew = c.damage == ""; isNew {
		c.damage = text
	}
	return time.Since(c.damagedFrom), isNew
}

func (c *stateChecker) status() service.StateStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := service.StateStatus{CopiedAt: engine.Position(c.copiedAt.Load()), Result: c.result, Damage: c.damage}
	if c.job != nil && c.job.ctx.Err() == nil {
		s.Checking = c.job.at
	}
	return s
}

func (s *shared) stateStatus(es *engine.Status) service.StateStatus {
	status := s.checker.status()
	status.Checkable, status.NotCompared = s.whyNotCheckable(es) == nil, s.whyNotCompared(es)
	status.Capture = s.captures.measured()
	o := s.buildOrigin.get()
	status.FormerBuildTo, status.UnconfirmedFrom = o.FormerTo, o.Unconfirmed
	return status
}

// whyNotCompared returns service.StateStatus.NotCompared. The file may be checked all the same.
func (s *shared) whyNotCompared(es *engine.Status) string {
	opened, _ := s.handle.OpenedAs()
	switch err := s.whyNotHashed(&opened.Capabilities, es); {
	case !s.life().IsSound():
	case err == errCheckNotPromised:
		return "the state machine does not promise equal snapshots for equal states (CanonicalSnapshots)"
	case err == errCheckAlone:
		return "the group has only one replica"
	case err != nil:
		return engine.AsError(err).Message
	case s.lacksSpaceToCheck(&opened.Capabilities):
		return engine.AsError(errCheckNoRoom).Message
	}
	return ""
}

// stateVerdict returns the newest verdict, which must not be modified.
func (s *shared) stateVerdict() *service.StateVerdict {
	if r := s.compared.Load(); r != nil {
		return &r.States
	}
	return new(service.StateVerdict)
}

// needsOldSnapshot reports whether this replica's snapshot and log may be the last good copy of what its file has lost. It then
// takes no snapshot automatically, unless a disk is short (room_maker.go). If several files all fail, the data is at fault.
func (s *shared) needsOldSnapshot() bool {
	v := s.stateVerdict()
	isSound := func(o service.StateStanding) bool { return !o.Damaged }
	return v.Standing(s.cfg.Self).Damaged && (len(v.Standings) == 1 || slices.ContainsFunc(v.Standings, isSound))
}

var (
	errCheckNeedsMachine = engine.ErrMachineDown.Because("this replica's machine does not run, or is quarantined")
	errCheckNotPromised  = engine.ErrUnsupported.Because(
		"the machine does not promise equal snapshots for equal states, and has no file to check")
	errCheckAlone  = engine.ErrUnsupported.Because("the group has no second replica to compare, and its machine has no file to check")
	errCheckPauses = engine.ErrUnsupported.Because(
		"commands would wait for the check: the last capture of the state has taken %s or more; see 'diarchy explain developing/large-state'", health.LongCapture)
	errCheckUnsaved = engine.ErrConflict.Because("the machine cannot write its state")
	errCheckNoRoom  = engine.ErrNoRoom.Because("a check takes memory or disk, and the node is short of that")
)

// whyNotCheckable returns nil if this replica takes part in checks now.
func (s *shared) whyNotCheckable(es *engine.Status) error {
	opened, _ := s.handle.OpenedAs()
	switch {
	case !s.checker.enabled || !s.life().IsSound():
		return errCheckNeedsMachine
	case s.lacksSpaceToCheck(&opened.Capabilities):
		return errCheckNoRoom
	case opened.CheckFile != nil:
		return nil
	}
	return s.whyNotHashed(&opened.Capabilities, es)
}

func (s *shared) whyNotHashed(can *fsm.Capabilities, es *engine.Status) error {
	switch {
	case !can.CanonicalSnapshots && !can.Fingerprints:
		return errCheckNotPromised
	case len(es.Membership.Members) < 2:
		return errCheckAlone
	case can.SQL: // it captures by beginning to read
		return nil
	case es.Role == engine.RoleLeader && s.captures.areLong() && !s.captures.mayBeLong():
		return errCheckPauses // each replica hashes its own state, so no follower could spare the leader
	case s.snapshotsFail():
		return errCheckUnsaved
	}
	return nil
}

// lacksSpaceToCheck knows that a database cannot reuse its write-ahead log during a read, and that others copy their state.
func (s *shared) lacksSpaceToCheck(can *fsm.Capabilities) bool {
	if can.SQL {
		return s.cfg.shortOf(service.Disk)()
	}
	return s.cfg.shortOf(service.Memory)()
}

func timeOf(h *codec.Header) time.Time { return time.Unix(0, h.Time).UTC() }

// openCheck executes a codec.ControlCheckStates. It only captures the state: the rest runs beside later commands. A replay
// leaves out the checks that it passes.
func (dv *divergenceDetector) openCheck(h *codec.Header, d *codec.Decoder, at engine.Position) error {
	if !d.Ended() {
		return unknownEntry(at, errUnknownControl)
	}
	if !dv.st.digests.OpenCheck(service.StateCheck{At: at, Number: dv.st.number, Time: timeOf(h)}) {
		return nil
	}
	dv.publishVerdict(at)
	es := dv.source.status()
	if at <= dv.machineStoredTo || dv.whyNotCheckable(&es) != nil {
		return nil
	}
	job := dv.checker.begin(dv.ctx, at)
	if job == nil {
		return nil
	}
	run := &checkRun{replica: dv.shared, job: job, can: dv.opened.Capabilities, checkFile: dv.opened.CheckFile, began: time.Now()}
	if dv.whyNotHashed(&run.can, &es) == nil {
		if err := dv.captureFor(run, es.Role); err != nil {
			job.cancel()
			dv.checker.end(job, service.StateResult{})
			return err
		}
	}
	dv.closing.Go(run.finish)
	return nil
}

// captureFor gives a check the state to hash, or a reason why there is none. An error means that the state machine is lost.
// A database's capture is only a reader, so it does not keep snapshots and backups from the slot for minutes.
func (dv *divergenceDetector) captureFor(run *checkRun, role engine.Role) error {
	release := func() {}
	if !run.can.SQL {
		if role == engine.RoleLeader && dv.captures.mayBeLong() {
			run.note(errors.New("commands might wait for the leader's capture, and no follower has measured one yet"))
			run.found.Busy = true
			return nil
		}
		hold := dv.captures.tryReserve(forHash)
		if hold == nil {
			run.note(errors.New("another state was being written"))
			run.found.Busy = true
			return nil
		}
		release = func() {
			hold.Release()
			dv.queue.Notify() // a snapshot may have waited for the slot
		}
	}
	ctx := dv.ctx
	if run.can.Fingerprints {
		ctx = fsm.WithFingerprint(ctx)
	}
	state, err := dv.snapshots.timedSnapshot(ctx)
	if err == nil {
		run.state, run.release = state, release
		return nil
	}
	release()
	run.note(err)
	if errors.Is(err, fsm.ErrUnsupported) {
		return nil
	}
	fatal := !errors.Is(err, fsm.ErrUnsavable)
	if _ = dv.snapshotFailed(dv.at, err, fatal); fatal {
		return lostIn("snapshot", err)
	}
	return nil
}

// A checkRun does a job's work on a goroutine of its own.
type checkRun struct {
	replica   *shared
	job       *checkJob
	can       fsm.Capabilities
	checkFile fsm.CheckFile // may be nil
	state     fsm.Snapshot  // likewise
	release   func()        // frees what the state holds besides itself
	began     time.Time
	found     service.StateResult
}

func (r *checkRun) finish() {
	ctx, end := context.WithCancelCause(r.job.ctx)
	defer end(nil)
	go func() {
		for notify.Sleep(ctx, inspect.DiskCheckEvery) {
			if r.replica.lacksSpaceToCheck(&r.can) {
				end(errCheckNoRoom)
			}
		}
	}()
	if r.state != nil {
		r.hash(ctx)
	}
	if r.checkFile != nil && r.found.Finding == "" {
		r.examineFile(ctx)
	}
	r.found.At, r.found.Took = r.job.at, time.Since(r.began)
	r.replica.checker.end(r.job, r.found)
	r.replica.changed()
}

func (r *checkRun) hash(ctx context.Context) {
	defer r.release()
	defer r.state.Release()
	h := xxhash.New()
	_, err := r.state.WriteTo(r.pace(ctx, h))
	switch {
	case err == nil:
		r.found.Hash = max(h.Sum64(), 1)
	case ctx.Err() != nil:
		r.note(context.Cause(ctx))
	default:
		if r.note(err); !r.can.SQL { // it may have cost the state machine, so the next try must wait
			_ = r.replica.snapshotFailed(r.job.at, err, errors.Is(err, fsm.ErrLost))
		}
	}
}

func (r *checkRun) pace(ctx context.Context, w io.Writer) io.Writer {
	return statefile.Within(ctx, statefile.Paced(ctx, w, r.replica.cfg.Snapshots.BytesPerSec))
}

func (r *checkRun) examineFile(ctx context.Context) {
	held, err := r.replica.handle.Acquire()
	if err != nil {
		r.note(err)
		return
	}
	defer r.replica.handle.Release(held)
	if ctx.Err() != nil { // then the state machine that is held may be another
		r.note(context.Cause(ctx))
		return
	}
	switch findings, err := r.checkFile(ctx); {
	case err != nil:
		r.note(cmp.Or(context.Cause(ctx), err))
	case len(findings) > 0:
		r.found.Finding = shortText(findings[0])
		r.replica.log.Error("the check of the machine's file has findings", "findings", findings)
	default:
		r.found.Passed = true
	}
}

// note records why a part of the check has failed.
func (r *checkRun) note(err error) {
	if errors.Is(err, fsm.ErrDamaged) {
		r.found.Finding = shortText(err.Error())
	} else {
		r.found.Err = cmp.Or(r.found.Err, shortText(err.Error()))
	}
}

func shortText(s string) string {
	return service.ValidText(fmt.Sprintf("%.300s", cmp.Or(s, "no reason was given")))
}

// judgeStates executes a codec.ControlStateResults.
func (dv *divergenceDetector) judgeStates(h *codec.Header, d *codec.Decoder, at engine.Position) error {
	var r digests.Results
	if !r.Read(d) {
		return unknownEntry(at, errUnknownControl)
	}
	ds := &dv.st.digests
	before := ds.Clone()
	if !ds.JudgeStates(&r, timeOf(h)) {
		return nil
	}
	dv.checker.stop()
	if dv.audit.begun {
		dv.audit.Origin.Confirm(&ds.States, dv.checker.status().Result.At)
		dv.publishAudit()
	}
	if dv.isNew(at) {
		dv.logVerdict(before)
	}
	dv.publishVerdict(at)
	return nil
}

func (dv *divergenceDetector) publishVerdict(at engine.Position) {
	dv.publishQuarantine(at)
	dv.changed()
}

// logVerdict logs what a verdict has changed for the worse.
func (dv *divergenceDetector) logVerdict(before *service.DigestReport) {
	ds := &dv.st.digests
	for _, s := range ds.States.Standings {
		switch was, node := before.States.Standing(s.Node), dv.cfg.NameOf(s.Node); {
		case ds.Quarantined(s.Node) && !before.Quarantined(s.Node):
			dv.log.Error("replica quarantined by a check of the states", "replica", node, "because", ds.Standing(s.Node).String())
		case s.Differs && !was.Differs:
			dv.log.Error("states differ, and no majority decides: no replica is quarantined", "replica", node, "number", ds.States.Last.Number)
		case s.Damaged && !was.Damaged:
			dv.log.Error("a machine's file has not passed its check, and no other replica can take over", "replica", node)
		}
	}
}

// voidCheckAt is called before each control entry. A skip may take back a command that was hashed, and an upgrade needs the
// slot or the file. A restore forgets all checks, and a readmission voids the open one itself.
func (dv *divergenceDetector) voidCheckAt(kind codec.Control, h *codec.Header) {
	switch kind {
	case codec.ControlReadmit:
		dv.checker.stop()
	case codec.ControlUpgrade, codec.ControlDecision:
		dv.st.digests.VoidCheck(timeOf(h))
		dv.compared.Store(dv.audit.Report(&dv.st.digests))
		if job := dv.checker.stop(); job != nil && kind == codec.ControlUpgrade {
			select {
			case <-job.ended:
			case <-time.After(fsmhandle.QueryGrace):
			}
		}
	}
}

// handOverWithin is how long the callers of a corrupt replica are told to retry. By then another leads, if the state is small.
const handOverWithin = 15 * time.Second

// noteCorruption is called when a query or a snapshot has failed with fsm.ErrDamaged, and returns the error for its caller.
// The replica serves on: only a check tells whether the others are any better.
func (s *shared) noteCorruption(cause error) error {
	text := shortText(cause.Error())
	lasted, isNew := s.checker.noteDamage(text)
	if isNew {
		s.log.Error("the machine has met damage in its file", "err", text)
		s.changed()
	}
	code := engine.ErrConflict
	if lasted < handOverWithin && len(s.source.status().Membership.Members) > 1 {
		code = engine.ErrMachineDown
	}
	return code.Because("the machine's file on this replica is damaged: %s; see 'diarchy group status %s'", text, s.cfg.Identity.Name)
}
