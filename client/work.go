package client

import (
	"context"
	"errors"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/work"
)

// Work does the jobs in the machine's fsm.Outbox, one at a time. Call it in several goroutines for more.
// The function gets a job as JSON. Its result goes to the machine; after an error the job is tried again.
//
// A job is done at least once, with a stable id, and its outcome is recorded once. The function's
// context ends when another worker may get the job, because this one has not reached the group for 9 s.
//
// Work goes on across outages. It returns when ctx ends, or with an error that needs a person, such as
// a machine without an outbox. It never returns nil.
func (g *Group) Work(ctx context.Context, do func(ctx context.Context, id string, job []byte) ([]byte, error)) error {
	w := work.Worker{Open: g.openForWork, KindOf: kindForWork, Do: do, Unsupported: func(message string) error {
		return &Error{Code: pb.CodeUnsupported, Happened: Yes, Message: message}
	}}
	return w.Run(ctx)
}

func (g *Group) openForWork(context.Context) (work.Session, error) {
	s, err := g.OpenSession(SessionOptions{Timeout: work.SessionTimeout})
	if err != nil {
		return work.Session{}, err
	}
	return work.Session{Done: s.Done(), Close: s.Close, Propose: func(ctx context.Context, command []byte) ([]byte, error) {
		res, err := s.Propose(ctx, command)
		return res.Value, err
	}}, nil
}

func kindForWork(err error) work.Kind {
	if e, ok := errors.AsType[*Error](err); ok && e.permanent {
		return work.Final
	}
	switch CodeOf(err) {
	case pb.CodeRefused, pb.CodeOverQuota:
		return work.Refused
	case pb.CodeTooLarge:
		return work.TooLarge
	case pb.CodeClosed, pb.CodeDenied, pb.CodeUnauthenticated, pb.CodeInvalid, pb.CodeUnsupported, pb.CodeNoSuchGroup:
		return work.Final
	}
	return work.Passing
}
