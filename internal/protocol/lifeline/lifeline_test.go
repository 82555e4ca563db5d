package lifeline

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
)

// fake is a group that does what a test has set.
type fake struct {
	keepAlive func(ctx context.Context, earlier int) *Failure
	await     func(ctx context.Context, numbers []uint64) []End
	giveUp    func(Call) (End, *Failure)
}

func (f *fake) KeepAlive(ctx context.Context, earlier int) *Failure { return f.keepAlive(ctx, earlier) }
func (f *fake) GiveUp(_ context.Context, c Call) (End, *Failure)    { return f.giveUp(c) }
func (f *fake) Remove(context.Context) error                        { return nil }

func (f *fake) Await(ctx context.Context, _ [16]byte, numbers []uint64) ([]End, *Failure) {
	return f.await(ctx, numbers), nil
}

func never(ctx context.Context, _ []uint64) []End { <-ctx.Done(); return nil }

func inBubble(t *testing.T, test func(*testing.T, *Line, *fake)) {
	synctest.Test(t, func(t *testing.T) {
		var set Set
		defer set.Wait()
		defer set.End(ErrClosed)
		f := &fake{await: never}
		test(t, set.New(f), f)
	})
}

func TestCallsShareFewRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		var mu sync.Mutex
		var open, asked int
		answer := make(chan struct{})
		f.await = func(ctx context.Context, numbers []uint64) (ends []End) {
			mu.Lock()
			open, asked = open+1, asked+len(numbers)
			mu.Unlock()
			defer func() { mu.Lock(); open--; mu.Unlock() }()
			if len(numbers) > CallsMax {
				t.Errorf("%d calls in one request", len(numbers))
			}
			select {
			case <-answer:
				for _, n := range numbers {
					ends = append(ends, End{Number: n, How: Answered, State: n})
				}
			case <-ctx.Done():
			}
			return ends
		}
		const calls = 5000
		var callers sync.WaitGroup
		for n := range uint64(calls) {
			callers.Go(func() {
				if end, f := l.Wait(t.Context(), Call{Number: n}); f != nil || end.State != n {
					t.Errorf("call %d: %+v, %v", n, end, f)
				}
			})
			synctest.Wait()
		}
		if open > pollsFree+calls/(CallsMax/2)+1 || asked > 20*calls {
			t.Errorf("%d requests are open, and all have named %d calls", open, asked)
		}
		close(answer)
		callers.Wait()
		if len(l.polls) != 0 || l.waiting != 0 {
			t.Errorf("%d polls and %d calls are left", len(l.polls), l.waiting)
		}
	})
}

func TestAnAnswerThatCameFirstIsReturned(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		f.giveUp = func(c Call) (End, *Failure) { return End{Number: c.Number, How: Answered, Value: []byte("job")}, nil }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if end, f := l.Wait(ctx, Call{Number: 7}); f != nil || string(end.Value) != "job" {
			t.Errorf("%+v, %v", end, f)
		}
	})
}

// With the number of the command that answered it, 'diarchy compare' would count a write as lost.
func TestAnImpatientCallKeepsItsNumber(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		f.giveUp = func(c Call) (End, *Failure) { return End{Number: c.Number, How: Answered, State: 9}, nil }
		if end, failure := l.Wait(Impatient(t.Context()), Call{Number: 7}); failure != nil || end.State != 7 {
			t.Errorf("%+v, %v", end, failure)
		}
	})
}

func TestAnUnknownCallIsGivenUp(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		f.await = func(_ context.Context, numbers []uint64) []End { return []End{{Number: numbers[0], How: 4}} }
		given := make(chan Call)
		f.giveUp = func(c Call) (End, *Failure) { given <- c; return End{}, &Failure{Code: "machine_halted"} }
		if _, f := l.Wait(t.Context(), Call{Number: 7}); f == nil || f.Code != codeResultGone {
			t.Errorf("%+v", f)
		}
		if first, again := <-given, <-given; first.Number != 7 || again != first {
			t.Errorf("given up: %v, %v", first, again)
		}
	})
}

func TestAnOutcomeThatStaysUnknownEndsTheSession(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, _ *fake) {
		finished := make(chan struct{})
		l.Recall(func(context.Context) (Call, *Failure) { return Call{}, &Failure{Code: "denied"} }, func() { close(finished) })
		if <-finished; l.Ended() == nil {
			t.Error("the session goes on")
		}
	})
}

// The clock of a bubble is exact.
func TestTheTimeoutCountsFromTheSending(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		var mu sync.Mutex
		var confirmed time.Time
		until := time.Now().Add(time.Minute)
		f.keepAlive = func(ctx context.Context, earlier int) *Failure {
			sent := time.Now()
			if earlier != 1 || sent.After(until) { // the first node hangs, and in the end all do
				<-ctx.Done()
				return &Failure{Code: "unavailable"}
			}
			time.Sleep(2 * time.Second)
			mu.Lock()
			defer mu.Unlock()
			confirmed = sent
			return nil
		}
		if f := l.Keep(t.Context(), 12*time.Second, time.Now()); f != nil {
			t.Fatal(f)
		}
		<-l.Done()
		mu.Lock()
		defer mu.Unlock()
		if time.Now().Before(until) || time.Since(confirmed) != 10800*time.Millisecond || l.Ended().Code != codeExpired {
			t.Errorf("%s after the last confirmed keep-alive, and %s too early: %v", time.Since(confirmed), time.Until(until), l.Ended())
		}
	})
}

func TestASlowOpeningIsConfirmedFirst(t *testing.T) {
	inBubble(t, func(t *testing.T, l *Line, f *fake) {
		f.keepAlive = func(context.Context, int) *Failure { return nil }
		if f := l.Keep(t.Context(), time.Second, time.Now().Add(-time.Minute)); f != nil {
			t.Fatal(f)
		}
		if synctest.Wait(); l.Ended() != nil {
			t.Error(l.Ended())
		}
	})
}

func TestALineThatJoinsLateEndsAtOnce(t *testing.T) {
	var set Set
	l := set.New(&fake{})
	set.End(ErrClosed)
	if <-l.Done(); !errors.Is(l.Ended(), ErrClosed) {
		t.Error(l.Ended())
	}
}
