package lifeline

import (
	"context"
	"fmt"
	"time"
)

// A Call is a command that its machine answers later.
type Call struct {
	History [16]byte
	Number  uint64
}

// An End is a service.CallEnd.
type End struct {
	Number uint64
	How    Ending
	// History and State name the state in which the call ended.
	History [16]byte
	State   uint64
	Value   []byte
	Err     string
}

// Ending is a service.CallEnding.
type Ending uint8

// The ends of a call. Any other means that the group does not know the call.
const (
	Answered     Ending = 1
	GivenUp      Ending = 2
	SessionEnded Ending = 3
)

const (
	// giveUpWithin is how long a caller whose context has ended still waits to learn how its call ended.
	giveUpWithin = time.Second
	// givingMax limits the calls of a session that are being given up at once.
	givingMax = 64
)

// waiter is a call with a caller. The first outcome counts.
type waiter struct {
	Call
	done chan struct{} // closed when "end" or "failure" is set

	// Under Line.mu:
	poll    *poll // nil once there is an outcome
	end     End
	failure *Failure
}

type impatientKey struct{}

// Impatient returns a context in which Wait gives a call up at once. It is for loads that replay a machine's
// examples: nobody may ever send the command that such a call waits for. If the answer comes first, its
// State is the call's own number, because these loads expect each command to have another.
func Impatient(ctx context.Context) context.Context {
	return context.WithValue(ctx, impatientKey{}, true)
}

// Wait returns a call's answer. When ctx ends it gives the call up, and returns the answer only if that
// came first. After a failure the command has been executed all the same.
func (l *Line) Wait(ctx context.Context, c Call) (End, *Failure) {
	impatient := ctx.Value(impatientKey{}) != nil
	if impatient {
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		cancel()
	}
	w := l.add(c)
	givingUp := false
	select {
	case <-w.done:
	case <-l.ctx.Done():
	case <-ctx.Done():
		givingUp = true
		l.join(func() {
			end, f := l.giveUp(c)
			l.settle(w, end, f)
		})
		select {
		case <-w.done:
		case <-l.ctx.Done():
		case <-time.After(giveUpWithin):
		}
	}
	unknown := l.Ended()
	if unknown == nil {
		unknown = &Failure{Code: codeResultGone, Message: "the caller stopped waiting, and the group has not confirmed that in time"}
	}
	l.settle(w, End{}, unknown)
	f := &Failure{Code: codeResultGone, Message: "the group no longer has its answer"}
	switch {
	case w.failure != nil:
		f = &Failure{Code: w.failure.Code, Message: "the machine may have answered it: " + w.failure.Message}
	case w.end.How == Answered:
		end := w.end
		if impatient {
			end.State = c.Number
		}
		return end, nil
	case w.end.How == GivenUp:
		f, givingUp = &Failure{Code: codeGivenUp, Message: "it was given up before the machine answered"}, true
	case w.end.How == SessionEnded:
		f = &Failure{Code: codeExpired, Message: "its session ended before the machine answered"}
		l.End(&Failure{Code: codeExpired, Message: "the group has ended the session; open another one"})
	}
	if !givingUp {
		l.Abandon(c)
	}
	f.Message, f.Cause = fmt.Sprintf("command %d was executed and had to wait; %s", c.Number, f.Message), ctx.Err()
	return End{}, f
}

// Abandon gives a call up in the background.
func (l *Line) Abandon(c Call) { l.join(func() { _, _ = l.giveUp(c) }) }

// giveUp tries for as long as the session lasts.
func (l *Line) giveUp(c Call) (end End, f *Failure) {
	select {
	case l.giving <- struct{}{}:
		defer func() { <-l.giving }()
	case <-l.ctx.Done():
		return end, l.Ended()
	}
	f = persist(l.ctx, func() (f *Failure) {
		end, f = l.remote.GiveUp(l.ctx, c)
		return f
	})
	return end, f
}

// Recall is for a command whose caller has left without learning its outcome. If it has become a call, it
// would wait in the machine for as long as the session is kept alive. So Recall sends it again in the
// background, and gives the call up. The function "resend" returns the zero Call for any other outcome.
// If the outcome stays unknown, the line ends, so that the session times out.
//
// Recall calls "finished" once, when the command will not be sent again.
func (l *Line) Recall(resend func(context.Context) (Call, *Failure), finished func()) {
	started := l.join(func() {
		var c Call
		f := persist(l.ctx, func() (f *Failure) {
			c, f = resend(l.ctx)
			return f
		})
		if f != nil {
			l.End(&Failure{Code: codeExpired, Message: "the outcome of an abandoned command cannot be learned, so open another session: " + f.Message})
		}
		if finished(); c.Number != 0 {
			_, _ = l.giveUp(c)
		}
	})
	if !started {
		finished()
	}
}
