// Package instance starts every state machine of a replica, and owns their directories.
//
// The applier closes the replica's own state machine. Any other is an [Instance], and belongs to a [Job], which has a purpose
// and a share of the node's budget. The package does not decide how large that share is: package budget does.
//
// Invariants:
//   - Only one call of a factory runs at a time.
//   - When a job has ended, its instances are closed and their directories removed, except for one that was promoted.
//   - [Dirs.Find] never returns or removes the directory of an instance that was not promoted.
//
// Read job.go first. launcher.go calls the factories, load.go gives them a state, and dirs.go has the directories.
package instance

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
)

// A Launcher starts the state machines of one replica. It is safe for concurrent use.
type Launcher struct {
	Dirs   *Dirs
	Budget *budget.Budget
	// First makes the version that the group was created with. Later finds the others, and may be nil.
	First fsm.Factory
	Later func(version string) (fsm.Factory, error)
	// Limits returns the present ones, for state machines that are fsm.Limited. With nil they keep their own.
	Limits func() service.Limits

	mu sync.Mutex // held while a factory is called
}

// NewOwn makes the state machine of an applier, which opens and closes it. The version is a statefile.ActiveMachine.Name.
// It will be opened in "dir", and may take over the files in "predecessor". A confined one can reach no other directory.
func (l *Launcher) NewOwn(ctx context.Context, version, dir, predecessor string) (fsm.Machine, error) {
	ctx = fsm.WithPredecessorDir(fsm.WithDir(ctx, l.Dirs.osPath(dir)), l.Dirs.osPath(predecessor))
	m, err := l.NewUnlimited(ctx, version)
	if limited, ok := m.(fsm.Limited); ok && err == nil && l.Limits != nil {
		limits := l.Limits()
		limited.SetLimits(limits.CommandBytes, limits.ResultBytes)
	}
	return m, err
}

// NewUnlimited is NewOwn for a playback, which sets the limits of its own position. ctx has the directories.
func (l *Launcher) NewUnlimited(ctx context.Context, version string) (fsm.Machine, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	factory := l.First
	if version != "" {
		if l.Later == nil {
			return nil, engine.ErrUnsupported.Because("machine %s: this replica was opened with a single machine", version)
		}
		var err error
		if factory, err = l.Later(version); err != nil {
			return nil, err
		}
	}
	return factory(ctx)
}
