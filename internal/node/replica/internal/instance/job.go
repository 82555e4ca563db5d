package instance

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// A Job is one piece of work with temporary state machines. One goroutine at a time uses it and its instances. Any may call
// Cancel, and the methods of the grant.
type Job struct {
	*budget.Grant
	// Cancel ends the job's context.
	Cancel context.CancelFunc

	launcher  *Launcher
	instances []*Instance
}

// Run calls a function with a job, and ends that afterwards. If the function fails for lack of memory or disk, the error
// is a budget.Shortage.
func (l *Launcher) Run(ctx context.Context, p budget.Purpose, work func(context.Context, *Job) error) error {
	j := l.Begin(ctx, p)
	defer j.End()
	return j.Blame(work(j.Context(), j))
}

// Begin is for work that outlives its caller. It must be followed by End, or by the promotion of the job's instance.
func (l *Launcher) Begin(ctx context.Context, p budget.Purpose) *Job {
	ctx, cancel := context.WithCancel(ctx)
	return &Job{Grant: l.Budget.Begin(ctx, p), Cancel: cancel, launcher: l}
}

// End closes the job's instances, the newest first.
func (j *Job) End() {
	defer j.Cancel()
	j.Release()
	for _, in := range slices.Backward(j.instances) {
		in.Close()
	}
	j.instances = nil
	if budget.LacksMemory(context.Cause(j.Context())) { // or the node would stay short for a while
		budget.CollectGarbage()
	}
}

// A Spec says which state machine to start.
type Spec struct {
	Version string // a statefile.ActiveMachine.Name
	// Succeeds is the fsm.Opened.Name of the state machine whose place it must be able to take, or "".
	Succeeds string
	Bytes    int64 // of the state that it will load; 0 if unknown
	// Since is the position from which it is active if it is promoted. It is 0 for one whose directory never passes to the replica.
	Since engine.Position
	// Predecessor is the directory whose files it may take over, or "".
	Predecessor string
}

// An Instance is an open state machine that is not the replica's own.
type Instance struct {
	Machine fsm.Machine
	Opened  fsm.Opened
	Dir     string

	job   *Job
	claim *budget.Claim
	// What Close still has to clean up.
	ownsMachine, ownsDir bool
}

// Start opens an empty state machine in a new directory. It fails if the job has ended, and ends it if the state does not fit.
func (j *Job) Start(s Spec) (*Instance, error) {
	prefix := TrialPrefix
	if s.Since != 0 {
		prefix = PrefixOf(statefile.ActiveMachine{Since: s.Since})
	}
	in, err := j.add(prefix)
	if err != nil {
		return nil, err
	}
	if err := in.open(s); err != nil {
		in.Close()
		return nil, err
	}
	return in, nil
}

// TempDir returns a directory for a playback, whose applier opens its own state machines. The function removes it before the job ends.
func (j *Job) TempDir() (dir string, remove func(), _ error) {
	in, err := j.add(TrialPrefix)
	if err != nil {
		return "", nil, err
	}
	return in.Dir, in.Close, nil
}

func (j *Job) add(prefix string) (*Instance, error) {
	if err := context.Cause(j.Context()); err != nil {
		return nil, err
	}
	dir, err := j.launcher.Dirs.create(prefix)
	if err != nil {
		return nil, err
	}
	in := &Instance{Dir: dir, job: j, ownsDir: true}
	j.instances = append(j.instances, in)
	return in, nil
}

func (in *Instance) open(s Spec) (err error) {
	ctx, l, what := in.job.Context(), in.job.launcher, strings.TrimSpace("machine "+s.Version)
	if in.Machine, err = l.NewOwn(ctx, s.Version, in.Dir, s.Predecessor); err != nil {
		return fmt.Errorf("start %s: %w", what, err)
	}
	in.ownsMachine = true
	if in.Opened, err = l.Dirs.Open(ctx, in.Machine, in.Dir); err != nil {
		return fmt.Errorf("open %s: %w", what, err)
	}
	isDurable := in.Opened.Capabilities.Durable
	switch {
	case s.Succeeds == "":
	case in.Opened.Name != s.Succeeds:
		return engine.ErrInvalid.Because("%s is the machine %q, the group's machine is %q", s.Version, in.Opened.Name, s.Succeeds)
	case isDurable && !l.Dirs.reaches(in.Machine):
		return engine.ErrUnsupported.Because("%s keeps its state on disk, and this replica has no directory for it", s.Version)
	}
	in.claim = in.job.Claim(budget.State{Bytes: s.Bytes, OnDisk: isDurable, InPlugin: in.Opened.Process != nil})
	return context.Cause(ctx)
}

// Stop closes the state machine, and leaves its files until Close. It may be repeated.
func (in *Instance) Stop() error {
	if in.claim != nil {
		in.claim.Release()
	}
	if !in.ownsMachine {
		return nil
	}
	in.ownsMachine = false
	return in.Machine.Close()
}

// Close closes the state machine, and removes its directory. It may be repeated.
func (in *Instance) Close() {
	_ = in.Stop() // its state is thrown away
	if in.ownsDir {
		in.ownsDir = false
		in.job.launcher.Dirs.remove(in.Dir)
	}
}

// Promote makes the state machine the caller's, together with the directory in which it now runs. If that is not the one in
// which it was opened, the end of the job removes the latter.
func (in *Instance) Promote(dir string) {
	in.job.Release()
	in.ownsMachine = false
	if dir == in.Dir {
		in.ownsDir = false
		in.job.launcher.Dirs.unhide(dir)
	}
}

// CanPassFiles reports whether a state machine can take part in a takeover. Windows renames no directory with open files.
func CanPassFiles(o *fsm.Opened) bool {
	return o.TakeOver != nil && o.Capabilities.Durable && runtime.GOOS != "windows"
}
