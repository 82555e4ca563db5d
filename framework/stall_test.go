package framework_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// follower returns the name of a node whose replica does not lead.
func (r *deskRig) follower() (name string) {
	eventually.True(r.t, "a follower", func() bool {
		for _, name = range deskNodes[:3] {
			if s, err := r.node(name).LocalStatus("desk"); err == nil && s.Leader != "" && s.Leader != s.Node {
				return true
			}
		}
		return false
	})
	return name
}

// tailFromNow begins a tail that cannot move to another replica. It ends with errHeard at its first command.
func tailFromNow(ctx context.Context, f service.Service, group string) <-chan error {
	ended := make(chan error, 1)
	go func() {
		ended <- f.TailFrom(ctx, group, service.Token{}, func(service.TailEntry) error { return errHeard })
	}()
	synctest.Wait()
	return ended
}

var errHeard = errors.New("the tail has got a command")

func TestWaitsLeaveAStalledReplica(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		call, name := r.say("wait"), r.follower()
		n := r.node(name)
		time.Sleep(time.Second) // until it has executed all commands
		tail := tailFromNow(ctx, n, "desk")
		r.machines[name].delay.Store(int64(time.Hour))
		last := r.say("answer yes")
		if ends, err := n.AwaitCalls(ctx, "desk", deskCalls(call)); err != nil || len(ends) != 1 {
			t.Fatalf("a deferred result: %+v, %v", ends, err)
		}
		if err := <-tail; !errors.Is(err, engine.ErrMachineDown) {
			t.Errorf("a tail without a history: %v", err)
		}
		if now, err := n.WaitAfter(ctx, "desk", service.Token{}); err != nil || now != last {
			t.Errorf("the present state: %v, %v; expected %v", now, err, last)
		}
		if a, err := n.Query(r.soon(), "desk", service.ReadQuery{Consistency: service.Stale}); err != nil || a.Token != call {
			t.Errorf("a stale read without a token stays: %v, %v", a.Token, err)
		}
		for _, other := range r.nodes {
			r.nodes[name].Faults.Cut(other.Info.ID, streamnet.BothWays)
		}
		if _, err := n.WaitAfter(ctx, "desk", call); err == nil || ctx.Err() != nil {
			t.Errorf("a wait that no other replica takes must end: %v", err)
		}
	})
}

// Such a leader hears of no successor, and so takes the group for leaderless before it learns that it is behind.
func TestRequestsLeaveALeaderWhoseDiskHangs(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		before := r.say("wait")
		s, err := r.node("n4").GroupStatus(ctx, "desk")
		if err != nil {
			t.Fatal(err)
		}
		name := health.Of(&s, s.Leader).Name
		n, ended := r.node(name), make(chan error, 3)
		go func() {
			_, err := n.WaitAfter(ctx, "desk", before)
			ended <- err
		}()
		go func() {
			_, err := n.NextEvents(ctx, "desk", service.EventQuery{Topic: "a", After: service.AfterCommand(before)})
			ended <- err
		}()
		go func() {
			ended <- n.TailFrom(ctx, "desk", service.Token{History: before.History, Number: before.Number + 1}, func(service.TailEntry) error { return errHeard })
		}()
		synctest.Wait()
		r.disks[name].Set(engine.DiskFault{Slow: time.Hour})
		defer r.disks[name].Set(engine.DiskFault{})
		time.Sleep(time.Second) // until the group's time is old, so that the read writes a tick
		if _, err := n.Query(ctx, "desk", service.ReadQuery{}); err != nil {
			t.Errorf("a linearizable read: %v", err)
		}
		time.Sleep(10 * time.Second) // longer than a replica waits for a leader
		r.say("emit a one")
		for range cap(ended) {
			if err := <-ended; err != nil && err != errHeard || ctx.Err() != nil {
				t.Errorf("a wait: %v", err)
			}
		}
	})
}

func TestWaitEndsIfItCannotLeaveAStalledReplica_extended(t *testing.T) {
	atTheDesk(t, []string{"vsr"}, func(t *testing.T, r *deskRig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		name := r.follower()
		r.machines[name].delay.Store(int64(time.Hour))
		last := r.say("wait")
		ended := make(chan error, 2049) // one more than the node passes on
		for range cap(ended) {
			go func() {
				_, err := r.node(name).WaitAfter(ctx, "desk", last)
				ended <- err
			}()
		}
		if err := <-ended; !errors.Is(err, engine.ErrNotLeader) {
			t.Error(err)
		}
	})
}

func TestEventsLeaveAReplayThatHangs(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		before, name := r.say("wait"), r.follower()
		time.Sleep(time.Second) // until it has executed all commands
		r.machines[name].delay.Store(int64(time.Hour))
		r.machines[name].dies.Store(true)
		r.say("emit a one")
		eventually.True(t, "the replica replays", func() bool {
			s, _ := r.node(name).LocalStatus("desk")
			return s.Machine.State == "replaying"
		})
		page, err := r.node(name).NextEvents(ctx, "desk", service.EventQuery{Topic: "a", After: service.AfterCommand(before)})
		if err != nil || len(page.Events) != 1 {
			t.Errorf("%+v, %v", page, err)
		}
	})
}

func TestCommandThatIsSlowEverywhereStallsNoReplica(t *testing.T) {
	atTheDesk(t, []string{"raft", "vsr"}, func(t *testing.T, r *deskRig) {
		r.say("wait")
		name := r.follower()
		time.Sleep(15 * time.Second) // nor does a group that rests
		tail := tailFromNow(t.Context(), r.node(name), "desk")
		for _, m := range r.machines {
			m.delay.Store(int64(15 * time.Second))
		}
		r.machines[name].delay.Store(int64(17 * time.Second))
		_, _ = r.node("n4").Propose(r.soon(), "desk", service.Command{Data: desk.Command("emit a one")}) // it times out
		if err := <-tail; err != errHeard {
			t.Error(err)
		}
	})
}

func TestTailLastsThroughAFollowersCapture(t *testing.T) {
	withLongCaptures(t, service.Limits{}, func(t *testing.T, r *heavyRig) {
		n := r.followers[0]
		go func() { _, _ = n.Checksum(r.ctx(time.Minute), "notes") }()
		r.eventually("the capture begins", func() bool { return r.of[n.name].captures.Load() > 0 })
		tail := tailFromNow(r.ctx(time.Minute), n, "notes")
		r.write()
		if err := <-tail; err != errHeard {
			t.Error(err)
		}
	})
}
