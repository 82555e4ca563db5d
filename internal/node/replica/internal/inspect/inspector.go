package inspect

import (
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/events"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/progress"
	"github.com/diarchy/diarchy/internal/node/replica/internal/recorder"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/tail"
)

// Config has what an Inspector needs of its replica. Any goroutine may call its functions.
type Config struct {
	Ctx   context.Context // ends when the replica is closed
	Group string          // the name, for messages

	Handle   *fsmhandle.Handle
	Progress *progress.Tracker
	Recorder *recorder.Recorder
	Tail     *tail.Buffer
	Events   *events.Ring
	Calls    *calls.Table

	Staged     *staging.Store     // for the file of a capture
	TempBudget *staging.Budget    // for the temporary files of statements; may be nil
	Launcher   *instance.Launcher // for the state machine that makes examples

	Status func() service.ReplicaStatus
	// AwaitReadIndex waits until the replica has applied every command that was answered before the call.
	AwaitReadIndex func(context.Context) error
	// CheckFresh returns an error if the replica may be too far behind to be inspected.
	CheckFresh  func(context.Context) error
	IsLowOnDisk func() bool
	// OnCorruption gets an error that matches fsm.ErrDamaged, and returns the error for the caller.
	OnCorruption func(error) error
	// OpenHaltedCommand opens the saved copy of a command that has halted the state machine.
	OpenHaltedCommand func(number uint64) (io.ReadCloser, error)
	// WithSessions has the applier call a function between two batches, and does not wait for that. The table is nil
	// if the replica has no state.
	WithSessions func(func(*sessions.Table))

	// Capture passes the present state to a function, which must release it.
	Capture func(context.Context, func(context.Context, *statefile.PayloadWriter, engine.Position) error) error
	// RefuseCapture returns why a query is not worth a new capture, or nil.
	RefuseCapture func(service.StateQuery) error
	// CaptureTook returns how long the state machine needed for its last capture.
	CaptureTook   func() time.Duration
	SnapshotsFail func() bool
}

// An Inspector shows one replica's state machine to operators. It is safe for concurrent use.
type Inspector struct {
	cfg         Config
	states      stateCache
	callers     callerCache
	examples    exampleCache
	selectSlots chan struct{} // holds a token for each running statement of an operator
}

// New returns an inspector. It costs nothing until it is used.
func New(c Config) *Inspector {
	return &Inspector{cfg: c, selectSlots: make(chan struct{}, selectsMax)}
}
