package export

import (
	"errors"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/node/replica/internal/timeline"
)

// A Joiner writes one export from the parts of a Feed: Add for a state, Add for each piece, then End. It holds one
// entry at a time.
type Joiner struct {
	out   *statefile.ExportWriter
	group engine.GroupIdentity
	end   service.LogPoint
	last  engine.Position
	at    engine.Position
	begun bool
	// joint is the end of the parts so far.
	joint    service.LogPoint
	executed *Executed
}

// Executed says that a build has executed the commands after a number, at least one of them.
type Executed struct {
	service.MachineBuild
	After uint64
}

// Executed returns the build that the part which was added last names. It is nil if that part has added no command, or
// is old data, which names none.
func (j *Joiner) Executed() *Executed { return j.executed }

// ErrOtherPast means that two parts are from clones of a group that have diverged.
var ErrOtherPast = errors.New("it continues another past of the group than the objects before it")

// NewJoiner returns a joiner, which must be closed. The export is played up to a point. Of the pieces from there up
// to the position "last", it gets only what a player looks ahead for.
func NewJoiner(w io.Writer, group engine.GroupIdentity, end service.LogPoint, last engine.Position) *Joiner {
	return &Joiner{out: statefile.NewExportWriter(w), group: group, end: end, last: last}
}

// Add reads a part to its end, and leaves out the entries that earlier parts have had. The caller must see to it that
// none is missing. It returns a *codec.DamagedError if the part is corrupt, or is not the one that was described.
// It returns ErrOtherPast if the part does not continue those before it.
func (j *Joiner) Add(p Part, file io.Reader) error {
	r, err := statefile.OpenExport(file)
	if err != nil {
		return err
	}
	defer r.Close()
	h := r.Head
	if h.GroupID != j.group.ID || h.Incarnation != j.group.Incarnation || h.First != p.After || h.Last != p.End.Position || h.Number != p.End.Number || h.Export.Time != p.End.Time {
		return codec.Damaged("it is not the part that its name says")
	}
	// The overlap leads from where the part begins to the joint. A piece that is only read ahead may have none.
	overlap := timeline.From(service.LogPoint{Position: h.First, Number: h.Export.AfterNumber, Time: h.Export.AfterTime})
	joins := j.begun && h.First <= j.joint.Position && j.joint.Position <= h.Last
	if !j.begun {
		h.EndAt(j.end)
		h.Last, j.at, j.begun = j.last, h.First, true
		err = j.out.Begin(&h, r.Payload())
	}
	pastJoint, runsAhead := false, false
	for err == nil {
		var e engine.Entry
		if e, err = r.Next(); err == nil && e.Position > j.joint.Position && !pastJoint {
			pastJoint, runsAhead = true, timeline.RunsAhead(j.joint, &e)
		}
		switch {
		case err != nil:
		case e.Position <= j.joint.Position:
			overlap.Add(&e)
		case e.Position > j.at && (e.Position <= j.end.Position || codec.IsLookedAheadFor(&e)):
			j.at, err = e.Position, j.out.Entry(&e, r.Payload())
		}
	}
	if err != io.EOF {
		return err
	}
	if joins && !runsAhead && overlap.Judge(j.joint) == timeline.Differs {
		return ErrOtherPast
	}
	j.executed = nil
	if h.Runs != nil && joins && p.End.Number > j.joint.Number {
		j.executed = &Executed{*h.Runs, j.joint.Number}
	}
	if p.End.Position > j.joint.Position {
		j.joint = p.End
	}
	return nil
}

// End completes the export.
func (j *Joiner) End() error { return j.out.End() }

// Close frees the joiner.
func (j *Joiner) Close() { j.out.Close() }
