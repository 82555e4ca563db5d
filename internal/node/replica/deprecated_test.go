package replica

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func TestDeprecatedMethodsStillWork(t *testing.T) {
	r := newRig(t, nil)
	ctx, cancel := waitContext()
	defer cancel()
	id := service.SessionID{1}
	r.must(r.g.OpenSession(ctx, id, service.SessionOptions{Owner: 7}))
	r.mustAdd(1, service.Session{})

	if n, err := r.g.WaitIndex(ctx, 0); n != 1 || err != nil {
		t.Errorf("WaitIndex: %d, %v", n, err)
	}
	enough, first := errors.New("enough"), uint64(0)
	if err := r.g.Tail(ctx, 1, func(e service.TailEntry) error { first = e.Number; return enough }); first != 1 || err != enough {
		t.Errorf("Tail: %d, %v", first, err)
	}
	r.must(r.g.CloseSession(ctx, id))
	if _, err := r.add(1, service.Session{ID: id, Seq: 1, Owner: 7}); !errors.Is(err, engine.ErrSessionExpired) {
		t.Errorf("after CloseSession: %v", err)
	}
	if _, err := r.g.TryMachine(ctx, "unknown", 0); !errors.Is(err, engine.ErrInvalid) {
		t.Errorf("TryMachine: %v", err)
	}
	hash := r.stagedFrom(archiveOf(t, 5))
	if err := r.g.CommitRestoreEmpty(ctx, hash); !errors.Is(err, engine.ErrConflict) {
		t.Errorf("CommitRestoreEmpty: %v", err)
	}
	if err := r.g.CommitRestore(ctx, hash); err != nil || r.sum() != 5 {
		t.Errorf("CommitRestore: %v, and the sum is %d", err, r.sum())
	}
}
