package replica

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestTailGivesEveryCommandInOrder(t *testing.T) {
	r := newRig(t, nil)
	for range 10 {
		r.mustAdd(1, service.Session{})
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var got []uint64
	done := make(chan error, 1)
	reached := make(chan struct{})
	go func() {
		done <- r.g.TailFrom(ctx, service.Token{Number: 3}, func(e service.TailEntry) error {
			if got = append(got, e.Number); e.Number == 20 {
				close(reached)
			}
			return nil
		})
	}()
	for range 10 {
		r.mustAdd(1, service.Session{})
	}
	<-reached
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	for i, n := range got {
		if n != uint64(i)+3 {
			t.Fatalf("%v", got)
		}
	}
}

// A short command keeps the whole message in memory that it came in, with the refused commands beside it.
func TestTailCountsCommandsThatWereNotExecuted(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.TailBytes = 10_000 })
	for range 50 {
		r.mustAdd(1, service.Session{})
		refused := service.Command{Data: make([]byte, 1000), Session: service.Session{ID: service.SessionID{1}, Seq: 1}}
		if _, err := r.g.Propose(t.Context(), refused); !errors.Is(err, engine.ErrSessionExpired) {
			t.Fatal(err)
		}
	}
	if _, oldest := r.g.a.tail.From(1, nil); oldest < 40 || oldest > 45 {
		t.Errorf("the tail begins at command %d of 50", oldest)
	}
}

func TestTailOfCompactedCommands(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.TailBytes = 500 })
	for range 100 {
		r.mustAdd(1, service.Session{})
	}
	err := r.g.TailFrom(context.Background(), service.Token{Number: 1}, func(service.TailEntry) error { return nil })
	var e *engine.Error
	if !errors.As(err, &e) || e.Code != engine.CodeCompacted || e.Index < 80 {
		t.Fatalf("%v", err)
	}
}

// A subscriber asks for the next command while the replica starts. That command's number
// is known only when the state has been loaded, so Tail must wait.
func TestTailFromTheNextCommandDuringStart(t *testing.T) {
	r := newRig(t, nil)
	for range 10 {
		r.mustAdd(1, service.Session{})
	}
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Snapshot(ctx); err != nil {
		t.Fatal(err)
	}
	r.close()
	entered, unblock := r.shared.block("open", false)
	r.open()
	<-entered
	enough := errors.New("enough")
	first := make(chan uint64, 1)
	done := make(chan error, 1)
	begun := make(chan struct{})
	go func() {
		close(begun)
		done <- r.g.TailFrom(ctx, service.Token{}, func(e service.TailEntry) error { first <- e.Number; return enough })
	}()
	<-begun
	unblock()
	r.sum()
	for {
		r.mustAdd(1, service.Session{})
		select {
		case n := <-first:
			if n < 11 {
				t.Errorf("the first command is %d", n)
			}
			return
		case err := <-done:
			if !errors.Is(err, enough) {
				t.Fatal(err)
			}
		default:
		}
	}
}

func TestRestoreEndsATail(t *testing.T) {
	archive := archiveOf(t, 3)
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	hash := r.stagedFrom(archive)
	ctx, cancel := waitContext()
	defer cancel()
	failed := make(chan error, 1)
	got := make(chan uint64, 10)
	go func() {
		failed <- r.g.TailFrom(ctx, service.Token{Number: 1}, func(e service.TailEntry) error { got <- e.Number; return nil })
	}()
	<-got
	if err := r.restore(ctx, hash); err != nil {
		t.Fatal(err)
	}
	// The subscriber must get the error even though no command follows.
	if err := <-failed; !errors.Is(err, engine.ErrOtherHistory) {
		t.Error(err)
	}
}

// When the machine is lost after a restore, the replica replays commands. The subscriber
// must not get them again.
func TestTailContinuesAfterAReplay(t *testing.T) {
	archive := archiveOf(t, 3)
	r := newRig(t, func(r *rig) { r.shared.dieAt[7] = 1 })
	for range 4 {
		r.mustAdd(1, service.Session{})
	}
	ctx, cancel := waitContext()
	defer cancel()
	if err := r.restore(ctx, r.stagedFrom(archive)); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(1, service.Session{}) // command 5
	var got []uint64
	done := make(chan error, 1)
	enough := errors.New("enough")
	follows := make(chan struct{})
	go func() {
		done <- r.g.TailFrom(ctx, service.Token{Number: 5}, func(e service.TailEntry) error {
			got = append(got, e.Number)
			switch e.Number {
			case 5:
				close(follows)
			case 8:
				return enough
			}
			return nil
		})
	}()
	<-follows
	for range 3 {
		r.mustAdd(1, service.Session{})
	}
	if err := <-done; !errors.Is(err, enough) { // the context limits the wait
		t.Error(err)
	}
	for i, n := range got {
		if n != 5+uint64(i) {
			t.Fatalf("%v", got)
		}
	}
}

// If a command is too large for the tail's buffer, the subscriber gets the error at
// once, not with the next command.
func TestTailReportsACommandThatIsTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir, r.cfg.Queues.TailBytes = "", 500 })
		r.mustAdd(1, service.Session{})
		failed := make(chan error, 1)
		go func() {
			failed <- r.g.TailFrom(context.Background(), service.Token{Number: 1}, func(service.TailEntry) error { return nil })
		}()
		synctest.Wait()
		if _, err := r.g.Propose(context.Background(), service.Command{Data: make([]byte, 1000)}); err != nil {
			t.Fatal(err)
		}
		var e *engine.Error
		if err := <-failed; !errors.As(err, &e) || e.Code != engine.CodeBusy || e.Index != 2 {
			t.Error(err)
		}
		err := r.g.TailFrom(context.Background(), service.Token{Number: 2}, func(service.TailEntry) error { return nil })
		if !errors.As(err, &e) || e.Code != engine.CodeCompacted || e.Index != 3 {
			t.Error(err)
		}
	})
}

func TestSlowTailSubscriberIsDisconnected(t *testing.T) {
	r := newRig(t, func(r *rig) { r.cfg.Queues.TailBytes = 1000 })
	r.mustAdd(1, service.Session{})
	gate, entered := make(chan struct{}), make(chan struct{}, 1)
	failed := make(chan error, 1)
	var last uint64
	go func() {
		failed <- r.g.TailFrom(context.Background(), service.Token{Number: 1}, func(e service.TailEntry) error {
			last = e.Number
			select {
			case entered <- struct{}{}:
			default:
			}
			<-gate
			return nil
		})
	}()
	<-entered
	for range 100 {
		r.mustAdd(1, service.Session{})
	}
	close(gate)
	var e *engine.Error
	if err := <-failed; !errors.As(err, &e) || e.Code != engine.CodeBusy || e.Index != last+1 {
		t.Errorf("%v after %d", err, last)
	}
}
