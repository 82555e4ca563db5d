package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

var (
	errMaybe = errors.New("maybe")
	errNo    = errors.New("no")
	failure  = Errors{Sent: errMaybe, Unsent: errNo}
)

// rig is a Mux of strings in a bubble. Run runs only inside the method "flush", so any other message was
// sent by a caller.
type rig struct {
	*Mux[string, string]
	t          *testing.T
	perMessage int
	beforeTake func()
	message    []string

	log      sync.Mutex
	messages []string // such as "1:a 2:b -1", where -1 cancels request 1
	results  []string // such as "a=A" or "a:maybe"
}

// inRig runs a test. The limits are 100 requests and 10,000 bytes, unless cfg has others.
func inRig(t *testing.T, cfg Config[string], test func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, perMessage: 100}
		if cfg.RequestsMax == 0 {
			cfg.RequestsMax, cfg.BytesMax = 100, 10_000
		}
		cfg.Size = func(q *string) int { return len(*q) }
		cfg.Send = r.send
		cfg.Cancel = func(id uint64) { r.message = append(r.message, fmt.Sprint("-", id)) }
		cfg.Expired = func(error) Errors { return failure }
		r.Mux = New[string, string](cfg)
		test(r)
		r.Close(failure)
		check(t, r.Mux)
	})
}

func (r *rig) send() {
	if f := r.beforeTake; f != nil {
		r.beforeTake = nil
		f()
	}
	r.Take(func(id uint64, q *string) bool {
		if len(r.message) == r.perMessage {
			return false
		}
		r.message = append(r.message, fmt.Sprintf("%d:%.1s", id, *q))
		return true
	})
	if len(r.message) > 0 {
		r.note(&r.messages, strings.Join(r.message, " "))
	}
	r.message = nil
}

func (r *rig) note(list *[]string, s string) {
	r.log.Lock()
	defer r.log.Unlock()
	*list = append(*list, s)
}

func (r *rig) noteResult(q, answer string, err error) {
	if err != nil {
		r.note(&r.results, fmt.Sprintf("%.1s:%v", q, err))
	} else {
		r.note(&r.results, fmt.Sprintf("%.1s=%s", q, answer))
	}
}

// start starts requests, and notes the refused ones among the results.
func (r *rig) start(ctx context.Context, qs ...string) {
	n, err := r.Start(ctx, len(qs), func(i int) string { return qs[i] }, func(i int, a string, err error) { r.noteResult(qs[i], a, err) })
	for _, q := range qs[n:] {
		r.noteResult(q, "", fmt.Errorf("refused, %w", err))
	}
}

// do calls Do in a goroutine, and returns when that waits.
func (r *rig) do(ctx context.Context, q string) {
	go func() {
		a, err := r.Do(ctx, q)
		r.noteResult(q, a, err)
	}()
	synctest.Wait()
}

// answer delivers one message. Each answer is its id.
func (r *rig) answer(ids ...uint64) {
	for _, id := range ids {
		r.Receive(id, fmt.Sprint(id), nil)
	}
	r.Deliver()
}

// flush lets Run do all that it was woken for, and checks the messages.
func (r *rig) flush(want ...string) {
	r.t.Helper()
	stop := make(chan struct{})
	go r.Run(stop)
	synctest.Wait()
	close(stop)
	r.wantMessages(want...)
}

func (r *rig) wantMessages(want ...string) { r.t.Helper(); r.want(&r.messages, want) }
func (r *rig) wantResults(want ...string)  { r.t.Helper(); r.want(&r.results, want) }

// want checks what was noted since the last check.
func (r *rig) want(list *[]string, want []string) {
	r.t.Helper()
	synctest.Wait()
	if !slices.Equal(*list, want) {
		r.t.Errorf("got %q, want %q", *list, want)
	}
	*list = nil
	check(r.t, r.Mux)
}

// check asserts the invariants of a Mux.
func check[Q, A any](t *testing.T, m *Mux[Q, A]) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	var bytes, queued, queuedBytes int
	for id, e := range m.open {
		if bytes += e.size; id > m.taken {
			queued++
			queuedBytes += e.wireBytes()
		}
	}
	if bytes != m.bytes || queued != m.queued || queuedBytes != m.queuedBytes || m.taken > m.last || m.read > m.written {
		t.Errorf("%d bytes are open, and %d requests of %d bytes are queued: %+v", bytes, queued, queuedBytes, m)
	}
}

const full = "too many requests are in flight"

func TestRequestsAreSentInOrderAndShareMessages(t *testing.T) {
	inRig(t, Config[string]{}, func(r *rig) {
		r.perMessage = 2
		r.start(r.t.Context(), "a", "b", "c")
		r.do(r.t.Context(), "d")
		r.start(r.t.Context())
		r.start(r.t.Context(), "e")
		r.flush("1:a 2:b", "3:c 4:d", "5:e")
		r.flush()
	})
}

func TestEachRequestGetsItsAnswerOnce(t *testing.T) {
	inRig(t, Config[string]{}, func(r *rig) {
		r.start(r.t.Context(), "a", "b", "c")
		r.do(r.t.Context(), "d")
		r.flush("1:a 2:b 3:c 4:d")
		r.start(r.t.Context(), "e")
		r.answer(3, 3, 0, 99, 5, 1) // 5 was not sent
		r.wantResults("c=3", "a=1")
		r.Receive(2, "", errors.New("refused there"))
		r.answer(1, 4)
		r.wantResults("b:refused there", "d=4")
		if open, queued := r.Len(); open != 1 || queued != 1 {
			r.t.Errorf("%d requests are open, %d queued", open, queued)
		}
	})
}

// However a request fails, its error tells whether it was sent. If it was not, it never is.
func TestErrorsTellWhetherARequestWasSent(t *testing.T) {
	for name, c := range map[string]struct {
		fail func(*rig, context.CancelFunc)
		then []string
	}{
		"the context ends": {func(_ *rig, cancel context.CancelFunc) { cancel() }, []string{"-1"}},
		"Fail":             {func(r *rig, _ context.CancelFunc) { r.Fail(failure, nil) }, nil},
		"Close":            {func(r *rig, _ context.CancelFunc) { r.Close(failure) }, nil},
	} {
		for form, ask := range map[string]func(*rig, context.Context, string){
			"Do": (*rig).do, "Start": func(r *rig, ctx context.Context, q string) { r.start(ctx, q) },
		} {
			t.Run(name+"/"+form, func(t *testing.T) {
				inRig(t, Config[string]{}, func(r *rig) {
					ctx, cancel := context.WithCancel(r.t.Context())
					defer cancel()
					ask(r, ctx, "a")
					r.flush("1:a")
					ask(r, ctx, "b")
					c.fail(r, cancel)
					synctest.Wait()
					slices.Sort(r.results)
					r.wantResults("a:maybe", "b:no")
					r.flush(c.then...)
					r.answer(1, 2)
					r.wantResults()
				})
			})
		}
	}
}

func TestEndedContextFailsOnlyItsOwnOpenRequests(t *testing.T) {
	inRig(t, Config[string]{}, func(r *rig) {
		ctx, cancel := context.WithCancel(r.t.Context())
		r.start(r.t.Context(), "a")
		r.start(ctx, "b", "c", "d")
		r.start(r.t.Context(), "e")
		r.flush("1:a 2:b 3:c 4:d 5:e")
		r.answer(3)
		cancel()
		r.wantResults("c=3", "b:maybe", "d:maybe")
		r.flush("-2 -4")
		r.start(ctx, "f")
		r.do(ctx, "g")
		r.wantResults("f:refused, no", "g:no")
		r.start(r.t.Context(), "h")
		r.flush("6:h")
	})
}

// A stream breaks, and the queued requests go on the next one.
func TestFailSelects(t *testing.T) {
	inRig(t, Config[string]{}, func(r *rig) {
		r.start(r.t.Context(), strings.Split("abcdefghij", "")...)
		r.flush("1:a 2:b 3:c 4:d 5:e 6:f 7:g 8:h 9:i 10:j")
		r.start(r.t.Context(), "k", "l", "m")
		r.Fail(failure, func(q *string, sent bool) bool { return sent || *q == "l" })
		r.wantResults("a:maybe", "b:maybe", "c:maybe", "d:maybe", "e:maybe", "f:maybe", "g:maybe", "h:maybe", "i:maybe", "j:maybe", "l:no")
		r.flush("11:k 13:m")
	})
}

func TestLimits(t *testing.T) {
	inRig(t, Config[string]{RequestsMax: 3, BytesMax: 10}, func(r *rig) {
		r.start(r.t.Context(), "a", "b", "c", "d")
		r.wantResults("d:refused, " + full)
		r.flush("1:a 2:b 3:c")
		if _, err := r.TryDo(r.t.Context(), "e"); !errors.Is(err, ErrFull) {
			r.t.Error("sent requests do not count: ", err)
		}
		r.answer(1, 2)
		r.start(r.t.Context(), "ffffffffff", "g") // g fits, but must not overtake f
		r.start(r.t.Context(), "hhhhhhhhh")
		r.wantResults("a=1", "b=2", "f:refused, "+full, "g:refused, "+full)
		r.flush("4:h")
		r.answer(3, 4)
		r.start(r.t.Context(), "iiiiiiiiiiiiiiiiiiii") // too long, but alone
		r.flush("5:i")
	})
}

func TestDoWaitsForRoom(t *testing.T) {
	inRig(t, Config[string]{RequestsMax: 2, BytesMax: 10}, func(r *rig) {
		ctx, cancel := context.WithCancel(r.t.Context())
		r.start(r.t.Context(), "a", "b")
		r.do(ctx, "c")
		for range 4 {
			r.do(r.t.Context(), "d")
		}
		r.flush("1:a 2:b")
		cancel()
		r.wantResults("c:" + full)
		r.answer(1, 2) // one message makes room for two
		r.wantResults("a=1", "b=2")
		r.flush("3:d 4:d")
		r.Close(failure)
		synctest.Wait()
		slices.Sort(r.results)
		r.wantResults("d:maybe", "d:maybe", "d:no", "d:no")
		r.start(r.t.Context(), "e")
		r.wantResults("e:refused, no")
	})
}

func TestCallbackMaySendTheNextRequest(t *testing.T) {
	for _, end := range []func(*rig, context.CancelFunc){
		func(r *rig, _ context.CancelFunc) { r.answer(1) },
		func(r *rig, _ context.CancelFunc) { r.Fail(failure, nil) },
		func(_ *rig, cancel context.CancelFunc) { cancel() },
	} {
		inRig(t, Config[string]{}, func(r *rig) {
			ctx, cancel := context.WithCancel(r.t.Context())
			defer cancel()
			_, _ = r.Start(ctx, 1, func(int) string { return "a" }, func(int, string, error) { r.start(r.t.Context(), "b") })
			r.flush("1:a")
			end(r, cancel)
			synctest.Wait()
			if _, queued := r.Len(); queued != 1 {
				r.t.Errorf("%d requests are queued", queued)
			}
		})
	}
}

// watched is a context that counts the functions that wait for its end.
type watched struct {
	context.Context
	watchers int
}

func (*watched) Value(any) any { return nil } // else package context finds the embedded one

func (w *watched) AfterFunc(func()) (stop func() bool) {
	w.watchers++
	return func() bool { w.watchers--; return true }
}

// A context may live much longer than its requests, and one request much longer than its batch.
func TestNothingIsKeptAfterTheResult(t *testing.T) {
	inRig(t, Config[string]{}, func(r *rig) {
		ctx := &watched{Context: r.t.Context()}
		r.start(ctx, "a", "b")
		r.flush("1:a 2:b")
		a := r.open[1]
		if r.answer(1); ctx.watchers != 1 || a.request != "" {
			r.t.Errorf("after one answer: %d watchers, and the request %q", ctx.watchers, a.request)
		}
		if r.answer(2); ctx.watchers != 0 {
			r.t.Errorf("after both answers: %d watchers", ctx.watchers)
		}
	})
}

var long = strings.Repeat("x", 1000)

func TestCallerSendsItselfOnlyIfItCannotBlock(t *testing.T) {
	inRig(t, Config[string]{BufferBytes: len(long)}, func(r *rig) {
		ctx, cancel := context.WithCancel(r.t.Context())
		r.do(ctx, "a")
		r.wantMessages("1:a")
		cancel()
		r.flush("-1")
		r.do(r.t.Context(), "b") // alone, but a may still be in the buffer
		r.wantMessages()
		r.flush("2:b")
		r.answer(2)
		r.start(r.t.Context(), long)
		r.wantMessages()
		r.flush("3:x")
		r.answer(3)
		r.start(r.t.Context(), "c", "d")
		r.wantMessages("4:c 5:d")
		r.answer(5)
		r.start(r.t.Context(), "e") // the buffer is empty, but more callers are likely
		r.wantMessages()
		r.flush("6:e")
	})
}

// Just before a caller sends, others may queue anything. That could block it for longer than its context allows.
func TestCallerSendsNothingLongOfOthers(t *testing.T) {
	inRig(t, Config[string]{BufferBytes: len(long)}, func(r *rig) {
		r.beforeTake = func() {
			r.start(r.t.Context(), "b", long, "c")
			r.cancels = []uint64{99} // there may be any number of these
		}
		r.start(r.t.Context(), "a")
		r.wantMessages("1:a 2:b")
		r.flush("-99 3:x 4:c")
	})
}

func TestCallerDoesNotWaitForAnotherThatSends(t *testing.T) {
	inRig(t, Config[string]{BufferBytes: len(long)}, func(r *rig) {
		r.beforeTake = func() {
			r.Fail(failure, nil)
			r.start(r.t.Context(), "b") // alone, while Send runs
		}
		r.start(r.t.Context(), "a")
		r.wantMessages("2:b")
	})
}

func TestReceiverSendsForCallersThatWereAnsweredTogether(t *testing.T) {
	inRig(t, Config[string]{BufferBytes: len(long)}, func(r *rig) {
		again := func(next string) {
			_, _ = r.Start(r.t.Context(), 2, func(int) string { return "a" }, func(int, string, error) { r.start(r.t.Context(), next) })
		}
		again("b")
		r.answer(1, 2)
		r.wantMessages("1:a 2:a", "3:b 4:b")
		r.answer(3, 4)
		again(long[:len(long)/2])
		r.answer(5, 6)
		r.wantMessages("5:a 6:a") // both together could block the receiver
		r.flush("7:x 8:x")
	})
}

// Answers, ends of contexts and failures meet in any order. Each request has one result, which is true.
func TestEverythingAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, each = 16, 200
		var sent [callers * each]atomic.Bool
		var results [callers * each]error
		var m *Mux[int, int]
		wire, stop := make(chan map[uint64]int, callers*each), make(chan struct{})
		m = New[int, int](Config[int]{
			RequestsMax: callers / 2, BytesMax: 100, BufferBytes: 500,
			Size: func(q *int) int { return *q % 30 }, Expired: func(error) Errors { return failure },
			Send: func() {
				message := map[uint64]int{}
				m.Take(func(id uint64, q *int) bool {
					if message[id] = *q; sent[*q].Swap(true) {
						t.Errorf("%d was sent twice", *q)
					}
					return true
				})
				if len(message) > 0 {
					wire <- message
				}
			},
		})
		var stream, all sync.WaitGroup
		stream.Go(func() { m.Run(stop) })
		go func() {
			for message := range wire {
				for id, q := range message {
					m.Receive(id, -q, nil)
				}
				m.Deliver()
			}
		}()
		for c := range callers {
			all.Go(func() {
				for q := c * each; q < (c+1)*each; q++ {
					results[q] = askAmidFaults(t, m, q)
				}
			})
		}
		all.Wait()
		close(stop)
		stream.Wait()
		synctest.Wait()
		close(wire)
		for q, err := range results {
			if sent[q].Load() != (err == nil || errors.Is(err, errMaybe)) {
				t.Errorf("request %d: %v; sent: %v", q, err, sent[q].Load())
			}
		}
		if open, _ := m.Len(); open != 0 {
			t.Errorf("%d requests are open", open)
		}
		check(t, m)
	})
}

func askAmidFaults(t *testing.T, m *Mux[int, int], q int) (err error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	switch q % 5 {
	case 0:
		go cancel()
	case 1:
		go m.Fail(failure, func(other *int, _ bool) bool { return *other%3 == 0 })
	}
	var answer int
	if q%2 == 0 {
		answer, err = m.Do(ctx, q)
	} else {
		done := make(chan struct{}) // a second result panics
		if _, refusal := m.Start(ctx, 1, func(int) int { return q }, func(_, a int, e error) { answer, err = a, e; close(done) }); refusal != nil {
			return refusal
		}
		<-done
	}
	if err == nil && answer != -q {
		t.Errorf("request %d got the answer to %d", q, -answer)
	}
	return err
}
