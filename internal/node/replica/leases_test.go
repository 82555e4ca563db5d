package replica

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// dawdler is a talker that can be held up: in "snapshot", in "restore", or in a batch that begins with a command.
type dawdler struct {
	*talker
	held *sync.Map // a channel for each such call
}

func (m dawdler) pause(ctx context.Context, call string) {
	if released, ok := m.held.Load(call); ok {
		select {
		case <-released.(chan struct{}):
		case <-ctx.Done():
		}
	}
}

func (m dawdler) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if len(b.Entries) > 0 {
		m.pause(ctx, string(b.Entries[0].Data))
	}
	return m.talker.Apply(ctx, b, results)
}

func (m dawdler) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	m.pause(ctx, "snapshot")
	return m.talker.Snapshot(ctx)
}

func (m dawdler) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	m.pause(ctx, "restore")
	return m.talker.Restore(ctx, info, r)
}

// leaseRig has the session "leased", which has sent one command.
type leaseRig struct {
	*talkRig
	held sync.Map
}

var leased = service.SessionID{1}

const leaseTimeout = 3 * time.Second

func leasing(t *testing.T, test func(*testing.T, *leaseRig)) {
	l := &leaseRig{}
	talking(t, func(r *rig, m *talker) {
		r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return dawdler{m, &l.held}, nil }
		r.cfg.Machines = func(string) (fsm.Factory, error) { return r.cfg.Machine, nil }
	}, func(t *testing.T, r *talkRig) {
		l.talkRig = r
		r.must(r.g.OpenSession(t.Context(), leased, service.SessionOptions{Timeout: leaseTimeout}))
		r.say(1, "who")
		test(t, l)
	})
}

func (r *leaseRig) hold(call string) (release func()) {
	released := make(chan struct{})
	r.held.Store(call, released)
	return func() { close(released); synctest.Wait() }
}

// send commits a command, and does not wait for its result.
func (r *leaseRig) send(command string) {
	r.g.ProposeAsync(context.Background(), []service.Command{{Data: []byte(command)}}, func(int, service.Receipt, error) {})
	synctest.Wait()
}

func (r *leaseRig) keepAlive(id service.SessionID) error {
	ctx, cancel := context.WithTimeout(context.Background(), leaseTimeout/3)
	defer cancel()
	return r.g.KeepAlive(ctx, id, 0)
}

func TestSessionOutlivesABusyMachine(t *testing.T) {
	for name, busy := range map[string]func(*leaseRig) (release func()){
		"a command": func(r *leaseRig) func() { defer r.send("slow"); return r.hold("slow") },
		"an upgrade": func(r *leaseRig) func() {
			defer func() { go r.upgradeTo("talker@2") }()
			return r.hold("restore")
		},
		"a capture": func(r *leaseRig) func() {
			defer func() { go r.g.Snapshot(context.Background()) }()
			return r.hold("snapshot")
		},
		"a restart": func(r *leaseRig) func() { r.snapshot(); defer r.send("die"); return r.hold("restore") },
	} {
		t.Run(name, func(t *testing.T) {
			leasing(t, func(t *testing.T, r *leaseRig) {
				other := r.session(2)
				release := busy(r)
				synctest.Wait()
				r.appendControl(codec.ControlCloseSession, other[:]...)
				r.appendControl(codec.ControlExpireResults)
				r.appendControl(codec.ControlPurge, make([]byte, 8)...)
				for i := range 10 {
					if r.send("who"); i == 5 { // a new term needs no applier either
						r.engine.Lead(true)
					}
					r.must(r.keepAlive(leased))
					time.Sleep(leaseTimeout / 3)
				}
				release()
				r.expectNotices()
				r.must(r.keepAlive(leased))
			})
		})
	}
}

func TestKeepAliveWaitsForWhatMayEndItsSession(t *testing.T) {
	late := service.SessionID{2}
	for name, c := range map[string]struct {
		id     service.SessionID
		commit func(*leaseRig)
	}{
		"its end":          {leased, func(r *leaseRig) { r.appendControl(codec.ControlCloseSession, leased[:]...) }},
		"a recovery":       {leased, func(r *leaseRig) { r.appendControl(codec.ControlRecovered, 1) }},
		"a restore":        {leased, func(r *leaseRig) { r.appendRestore([32]byte{}, engine.UUID{2}) }},
		"a snapshot":       {leased, func(r *leaseRig) { r.engine.Install(r.g.consensus.status().Last+10, nil) }},
		"what is not told": {leased, func(r *leaseRig) { r.engine.Mu.Lock(); r.engine.Last += 10; r.engine.Mu.Unlock() }},
		"its opening":      {late, func(r *leaseRig) { r.appendControl(codec.ControlTick) }},
	} {
		t.Run(name, func(t *testing.T) {
			leasing(t, func(t *testing.T, r *leaseRig) {
				r.hold("slow")
				r.send("slow")
				c.commit(r)
				if err := r.keepAlive(c.id); !errors.Is(err, engine.ErrDeadline) {
					t.Error(err)
				}
			})
		})
	}
}

func TestKeepAliveKnowsAnEndThatCameBeforeItsLease(t *testing.T) {
	leasing(t, func(t *testing.T, r *leaseRig) {
		id := service.SessionID{2}
		first, second := r.hold("first"), r.hold("second")
		r.send("first")
		go r.g.OpenSession(t.Context(), id, service.SessionOptions{Timeout: leaseTimeout})
		synctest.Wait()
		r.send("second")
		r.appendControl(codec.ControlCloseSession, id[:]...)
		first()
		if err := r.keepAlive(id); !errors.Is(err, engine.ErrDeadline) {
			t.Errorf("between the opening and the end: %v", err)
		}
		second()
		if err := r.keepAlive(id); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("after the end: %v", err)
		}
	})
}
