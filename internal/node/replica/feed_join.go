package replica

import (
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/export"
)

// A Joiner writes one export from the parts of a Feed: Add for a state, Add for each piece, then End. It holds one
// entry at a time.
type Joiner struct{ joiner *export.Joiner }

// Executed says that a build has executed the commands after a number, at least one of them.
type Executed struct {
	service.MachineBuild
	After uint64
}

// Executed returns the build that the part which was added last names. It is nil if that part has added no command, or
// is old data, which names none.
func (j *Joiner) Executed() *Executed { return (*Executed)(j.joiner.Executed()) }

// ErrOtherPast means that two parts are from copies of a group that have parted.
var ErrOtherPast = export.ErrOtherPast

// NewJoiner returns a joiner, which must be closed. The export is played up to a point. Of the pieces from there up
// to the position "last", it gets only what a player looks ahead for.
func NewJoiner(w io.Writer, group engine.GroupIdentity, end service.LogPoint, last engine.Position) *Joiner {
	return &Joiner{export.NewJoiner(w, group, end, last)}
}

// Add reads a part to its end, and leaves out the entries that earlier parts have had. The caller must see to it that
// none is missing. It returns a *DamagedError if the part is damaged, or is not the one that was described.
// It returns ErrOtherPast if the part does not continue those before it.
func (j *Joiner) Add(p Part, file io.Reader) error { return j.joiner.Add(export.Part(p), file) }

// End completes the export.
func (j *Joiner) End() error { return j.joiner.End() }

// Close frees the joiner.
func (j *Joiner) Close() { j.joiner.Close() }
