package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/calls"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

func TestReplayBringsNoEndedCallBack(t *testing.T) {
	talking(t, nil, func(t *testing.T, r *talkRig) {
		r.session(1)
		r.session(2)
		old := r.say(1, "wait").Token.Number
		r.must(r.g.CloseSessionAs(t.Context(), service.SessionID{1}, 0))
		time.Sleep(calls.KeptFor + time.Second)
		r.say(0, "answer", r.say(2, "wait").Token.Number)
		r.say(0, "die")
		synctest.Wait()
		if end := r.await(1, old); end.How != service.Unknown || r.g.a.calls.IsOpen(old) {
			t.Errorf("%+v; open: %v", end, r.g.a.calls.IsOpen(old))
		}
	})
}

// touchy dies of the commands that have a caller, or of notices.
type touchy struct {
	*talker
	ofCallers bool
}

func (m touchy) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	switch {
	case len(b.Notices) > 0:
		return fmt.Errorf("notice %v", b.Notices[0])
	case m.ofCallers && len(b.Entries) > 0 && b.Entries[0].Caller.ID != 0:
		return errors.New("caller " + b.Entries[0].Caller.Name)
	}
	return m.talker.Apply(ctx, b, results)
}

func TestTrialMachineGetsCallersAndNotices(t *testing.T) {
	for want, at := range map[string]uint64{"caller ann": 1, "notice {1 1 0}": 2} {
		talking(t, func(r *rig, m *talker) {
			r.cfg.Machine = func(context.Context) (fsm.Machine, error) { return touchy{m, at == 1}, nil }
			r.cfg.Machines = func(string) (fsm.Factory, error) { return r.cfg.Machine, nil }
		}, func(t *testing.T, r *talkRig) {
			id := service.SessionID{1}
			r.must(r.g.OpenSession(t.Context(), id, service.SessionOptions{Name: "ann"}))
			_, _ = r.g.Propose(t.Context(), service.Command{Data: []byte("who"), Session: service.Session{ID: id, Seq: 1}})
			_ = r.g.CloseSessionAs(t.Context(), id, 0)
			r.until("the machine is halted", func() bool { return r.g.a.life().Phase() == life.Halted })
			if err := r.try("talker@2", at); err == nil || !strings.Contains(err.Error(), "as well: "+want) {
				t.Errorf("%s: %v", want, err)
			}
		})
	}
}
