package peer

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ErrorToWire encodes an error with its code, effect, message and leader.
func ErrorToWire(err error) *peerpb.Error {
	e := engine.AsError(err)
	return &peerpb.Error{
		Code: string(e.Code), Happened: uint32(e.Happened), Message: service.ValidText(e.Message),
		Leader: string(e.Leader), LeaderAddr: e.LeaderAddr, Index: e.Index, RetryAfterNs: int64(e.RetryAfter),
		Duplicate: e.Duplicate, LastEvent: e.LastEvent,
	}
}

// errorFromWire decodes another node's error. An invalid value of Happened becomes Maybe.
func errorFromWire(e *peerpb.Error) *engine.Error {
	out := &engine.Error{
		Code: engine.Code(e.Code), Happened: engine.Maybe, Message: e.Message,
		Leader: engine.NodeID(e.Leader), LeaderAddr: e.LeaderAddr, Index: e.Index, RetryAfter: time.Duration(max(0, e.RetryAfterNs)),
		Duplicate: e.Duplicate, LastEvent: e.LastEvent,
	}
	if e.Happened <= uint32(engine.Yes) {
		out.Happened = engine.Happened(e.Happened)
	}
	if out.Code == "" {
		out.Code = engine.CodeInternal
	}
	return out
}

// WireStatus converts err to a gRPC status that contains all its fields.
func WireStatus(err error) error {
	if err == nil {
		return nil
	}
	// A cancelled call needs no details, and gRPC must recognise it as cancelled.
	if errors.Is(err, context.Canceled) {
		return status.FromContextError(context.Canceled).Err()
	}
	s, derr := status.New(codes.FailedPrecondition, engine.AsError(err).Error()).WithDetails(ErrorToWire(err))
	if derr != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return s.Err()
}

// CallError converts the error of a call to another node. The parameter "changes" tells
// whether the call can change something, and "sent" whether the request may have left this
// node.
func CallError(to engine.NodeID, err error, changes, sent bool) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	for _, d := range st.Details() {
		if e, ok := d.(*peerpb.Error); ok {
			return errorFromWire(e)
		}
	}
	if changes && sent {
		return engine.ErrMaybe.Because("node %s took the request and its answer was lost (%s): it may have happened", to, st.Message())
	}
	switch st.Code() {
	case codes.DeadlineExceeded, codes.Canceled:
		return engine.ErrDeadline.Because("node %s did not answer in time", to)
	case codes.Unimplemented:
		return engine.ErrUnsupported.Because("node %s is of a version that cannot do this: upgrade it", to)
	}
	return Unreachable(to, st.Message())
}

// CallError is the function of that name for a call to this node. Its text has the node's name.
func (p *Peer) CallError(err error, changes, sent bool) error {
	if err == nil {
		return nil
	}
	return CallError(p.Name(), err, changes, sent)
}

// Name is what an error calls the node: its name if that is known, and otherwise its id.
func (p *Peer) Name() engine.NodeID { return p.pool.name(p.Node) }

func (ps *Pool) name(id engine.NodeID) engine.NodeID {
	if ps == nil || ps.NameOf == nil {
		return id
	}
	return engine.NodeID(ps.NameOf(id))
}

// unreachableError: the node could not be reached, so it has not executed the request.
type unreachableError struct{ as *engine.Error }

func (e *unreachableError) Error() string { return e.as.Error() }
func (e *unreachableError) Unwrap() error { return e.as }

// Unreachable returns the error for a node that could not be reached. The node has not
// executed the request.
func Unreachable(to engine.NodeID, why string) error {
	return &unreachableError{engine.ErrNoQuorum.Because("node %s cannot be reached: %s", to, why)}
}

// IsUnreachable reports whether err means that a node could not be reached.
func IsUnreachable(err error) bool {
	var u *unreachableError
	return errors.As(err, &u)
}

// IsEnd reports whether a stream ended normally.
func IsEnd(err error) bool { return errors.Is(err, io.EOF) }
