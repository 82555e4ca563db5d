package diarchy

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/work"
)

// Work does the jobs in the machine's [fsm.Outbox], one at a time. Call it in several goroutines for more.
// The function gets a job as JSON. Its result goes to the machine; after an error the job is tried again.
//
// A job is done at least once, with a stable id, and its outcome is recorded once. The function's
// context ends when another worker may get the job, because this node has not reached the group for 9 s.
//
// Work goes on across outages. It returns when ctx ends or the node is closed, or with an error that
// needs a person, such as a machine without an outbox. It never returns nil. Let it return before you
// close the node, or a job that is just being finished is done again.
func (g *Group[C, R]) Work(ctx context.Context, do func(ctx context.Context, id string, job []byte) ([]byte, error)) error {
	n := g.g.n
	ctx, release := n.untilClosing(ctx)
	defer release()
	w := work.Worker{Open: g.g.openForWork, KindOf: kindForWork, Do: do, Unsupported: func(message string) error {
		e := engine.ErrUnsupported.Because("group %q: %s", g.g.name, message)
		e.Happened = engine.Yes
		return e
	}}
	err := w.Run(ctx)
	if n.closing.Err() != nil {
		return n.closed()
	}
	return err
}

func (g *group) openForWork(ctx context.Context) (work.Session, error) {
	s, err := (&Group[[]byte, []byte]{g}).OpenSession(ctx, SessionOptions{Timeout: work.SessionTimeout})
	if err != nil {
		return work.Session{}, err
	}
	return work.Session{Propose: s.Propose, Done: s.Done(), Close: s.Close}, nil
}

func kindForWork(err error) work.Kind {
	switch engine.AsError(err).Code {
	case codeRefused:
		return work.Refused
	case engine.CodeTooLarge:
		return work.TooLarge
	case engine.CodeDenied, engine.CodeInvalid, engine.CodeUnsupported, engine.CodeNoSuchGroup:
		return work.Final
	}
	return work.Passing
}
