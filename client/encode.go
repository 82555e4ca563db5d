package client

import (
	"errors"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/pipeline"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
)

var errSilent = errors.New("the node is silent")

// abandoned returns the errors of a call whose caller has stopped waiting.
func abandoned(cause error) pipeline.Errors {
	return pipeline.Errors{
		Sent:   lost(cause),
		Unsent: &Error{Code: pb.CodeDeadline, Message: "the caller stopped waiting before the request was sent: " + cause.Error(), cause: cause},
	}
}

// ended returns the errors of the calls of a stream that has ended.
func ended(why *Error) pipeline.Errors {
	return pipeline.Errors{Sent: broken(why), Unsent: unsent(why)}
}

// unsent is the error of a call that was still queued when its stream ended.
func unsent(why *Error) *Error {
	if why.Code == pb.CodeClosed {
		return why
	}
	return &Error{Code: pb.CodeUnavailable, Message: "the stream to the node ended: " + why.Error()}
}

// broken is the error of a call that had been sent when its stream ended. Before a node closes
// a stream, it answers every request that it has read. But the client does not know whether
// the node has read this request, so the outcome is unknown.
func broken(why *Error) *Error {
	return &Error{Code: pb.CodeOutcomeUnknown, Happened: Maybe, Message: "the stream to the node broke: " + why.Error(), cause: why.cause}
}

// noDeadlineTimeout is how long a node works on a call without a deadline before it
// answers "outcome unknown". Then the client retries, if that is safe.
const noDeadlineTimeout = time.Minute

// encode makes one message. Adjacent requests of the same group and session share one pb.Run, if their deadlines
// are close.
func encode(batch []request) *pb.StreamRequest {
	m := &pb.StreamRequest{}
	if len(batch) == 0 {
		return m // a ping
	}
	now := time.Now()
	proposals := make([]pb.Proposal, countProposals(batch))
	var run *pb.Run
	var last *request
	var first time.Duration // the timeout of the run's first request
	for i := range batch {
		r := &batch[i]
		timeout := r.timeout(now)
		if last == nil || r.group != last.group || r.session != last.session || r.noForward != last.noForward || !pacing.MayShare(first, timeout) {
			run, first = &pb.Run{Group: r.group, NoForward: r.noForward}, timeout
			if r.session != (SessionID{}) {
				run.Session = append([]byte(nil), r.session[:]...)
			}
			m.Runs = append(m.Runs, run)
		}
		last = r
		run.AckedBelow = max(run.AckedBelow, r.acked)
		if r.read {
			run.Reads = append(run.Reads, &pb.Read{Id: r.id, Consistency: levelPB[r.level], Data: r.data, After: r.after.pb(), Traceparent: r.trace})
		} else {
			p := &proposals[0]
			proposals = proposals[1:]
			p.Id, p.Seq, p.Data, p.IdempotencyKey, p.Traceparent = r.id, r.seq, r.data, r.key, r.trace
			run.Proposals = append(run.Proposals, p)
		}
		run.TimeoutMs = max(run.TimeoutMs, uint32(timeout.Milliseconds()))
		m.TimeoutMs = max(m.TimeoutMs, run.TimeoutMs)
	}
	return m
}

// timeout returns how long a node may work on the request.
func (r *request) timeout(now time.Time) time.Duration {
	if r.deadline.IsZero() {
		return noDeadlineTimeout
	}
	return min(max(r.deadline.Sub(now), time.Millisecond), time.Hour)
}

func countProposals(batch []request) int {
	n := 0
	for i := range batch {
		if !batch[i].read {
			n++
		}
	}
	return n
}
