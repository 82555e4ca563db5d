package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// stagedFrom prepares the restore of a backup, and returns the backup's hash. RestoreStaged then
// restores the backup.
func (r *rig) stagedFrom(archive []byte) [32]byte {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	hash, _, err := r.g.StageRestore(ctx, bytes.NewReader(archive))
	if err != nil {
		r.t.Fatal(err)
	}
	return hash
}

// archiveOf returns a backup of another group. The group has executed the given number
// of commands, and each added 1.
func archiveOf(t *testing.T, commands int) []byte {
	o := newRig(t, nil)
	for range commands {
		o.mustAdd(1, service.Session{})
	}
	var b bytes.Buffer
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := o.g.Backup(ctx, &b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// A read waits for a command number. Then a restore raises the group's number beyond
// it. But a restore also begins a new history, so the read must fail.
func TestWaitingReadFailsAfterARestore(t *testing.T) {
	archive := archiveOf(t, 150)
	r := newRig(t, nil)
	rec := r.mustAdd(1, service.Session{})
	rec.Token.Number = 100
	failed := make(chan error, 1)
	go func() {
		ctx, cancel := waitContext()
		defer cancel()
		a, err := r.g.Query(ctx, service.ReadQuery{Consistency: service.Stale, After: rec.Token})
		if err == nil {
			t.Errorf("answered with number %d", a.Token.Number)
		}
		failed <- err
	}()
	r.until("the read waits", func() bool {
		w := r.g.a.progress.Waits()
		return w.ForNumber == 1 && w.ForPosition == 0
	})
	ctx, cancel := waitContext()
	defer cancel()
	if err := r.restore(ctx, r.stagedFrom(archive)); err != nil {
		t.Fatal(err)
	}
	if err := <-failed; !errors.Is(err, engine.ErrOtherHistory) {
		t.Error(err)
	}
}

// A client's token comes from a replica that has applied a restore. Another replica
// must apply the restore before it answers a read with this token.
func TestReadWaitsForTheRestoreOfItsToken(t *testing.T) {
	archive := archiveOf(t, 3)
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	hash := r.stagedFrom(archive)
	entered, unblock := r.shared.block("apply", false)
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(int, service.Receipt, error) {})
	<-entered
	next := engine.UUID{7}
	h := codec.Header{Origin: 1, Time: 1}
	body := append(append([]byte{byte(codec.ControlRestore)}, hash[:]...), next[:]...)
	r.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&h, body)})
	type answer struct {
		a   service.Answer
		err error
	}
	got := make(chan answer, 1)
	go func() {
		ctx, cancel := waitContext()
		defer cancel()
		for {
			a, err := r.g.Query(ctx, service.ReadQuery{Consistency: service.Stale, After: service.Token{History: next, Number: 3}})
			if !errors.Is(err, engine.ErrMachineDown) || ctx.Err() != nil { // queries are refused until the restored machine is ready: try again
				got <- answer{a, err}
				return
			}
		}
	}()
	r.until("the read waits", func() bool {
		w := r.g.a.progress.Waits()
		return w.ForPosition == 1 && w.ForNumber == 0
	})
	unblock()
	if g := <-got; g.err != nil || g.a.Token.History != next || binary.LittleEndian.Uint64(g.a.Value) != 3 {
		t.Errorf("%+v, %v", g.a, g.err)
	}
}

// No query may call a machine after its Close. A query that arrives shortly before the
// Close either ends before it or gets no machine.
func TestNoQueryAfterMachineClose_extended(t *testing.T) {
	payload := payloadOf(t, 10)
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				a, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale})
				if err == nil && binary.LittleEndian.Uint64(a.Value) < a.Token.Number {
					t.Errorf("the sum is %d at command %d", binary.LittleEndian.Uint64(a.Value), a.Token.Number)
					return
				}
			}
		})
	}
	for i := range 200 {
		at := engine.Position(1000 * (i + 1))
		r.engine.Install(at, payload)
		r.until("installed", func() bool { return r.g.Status().Applied >= at })
	}
	close(stop)
	wg.Wait()
}

// The restart of a machine waits a limited time for a running query.
func TestHungQueryDelaysAMachineRestartBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = ""; r.shared.dieAt[1] = 1 })
		synctest.Wait()
		entered, unblock := r.shared.block("query", true)
		go func() { _, _ = r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale}) }()
		<-entered
		begin := time.Now()
		r.mustAdd(1, service.Session{})
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("the machine came back after %s", took)
		}
		unblock()
		synctest.Wait()
	})
}

func TestWaitIndexOfTheLargestNumber(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Millisecond)
	defer cancel()
	if n, err := r.g.WaitAfter(ctx, service.Token{Number: ^uint64(0)}); n.Number != 1 || err != nil || ctx.Err() == nil {
		t.Errorf("%d %v, context %v", n, err, ctx.Err())
	}
}
