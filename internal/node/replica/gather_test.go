package replica

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/applyqueue"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// awaitFollowers waits until the followers have applied all committed entries. A follower gathers
// entries for a short time (gatherFor), and then applies them together. Only tests in a synctest
// bubble may call awaitFollowers.
func awaitFollowers() {
	time.Sleep(gatherFor)
	synctest.Wait()
}

// follower starts a replica that does not lead. The function "commit" adds n committed commands
// to its log.
func follower(t *testing.T) (r *rig, commit func(n int)) {
	r = newRig(t, func(r *rig) { r.cfg.Dir, r.engine.NotLeader = "", true })
	commit = func(n int) {
		for range n {
			r.engine.Append(engine.Entry{Kind: engine.KindCommand, Data: entryOf(&codec.Header{Origin: 1, Time: 1}, num(1))})
			synctest.Wait()
		}
	}
	return r, commit
}

func TestFollowerGathersCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, commit := follower(t)
		commit(1)
		time.Sleep(time.Second)
		applied := func() uint64 { return r.g.Status().Number }
		commit(1)
		if applied() != 2 {
			t.Errorf("after a pause the first command was delayed: %d", applied())
		}
		commit(3)
		if applied() != 2 {
			t.Errorf("%d commands were executed at once", applied()-2)
		}
		awaitFollowers()
		if applied() != 5 {
			t.Errorf("%d commands after %s", applied(), gatherFor)
		}
		if _, err := r.g.Query(t.Context(), service.ReadQuery{Consistency: service.Stale}); err != nil {
			t.Fatal(err)
		}
		if commit(1); applied() != 6 {
			t.Error("the follower gathered commands although a client reads from it")
		}
	})
}

// A follower that gathers commands must apply them at once when a read or a command waits for them.
func TestGatheringEndsWhenSomebodyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, commit := follower(t)
		awaitNumber := func(number uint64) {
			t.Helper()
			start := time.Now()
			if err := r.g.a.progress.WaitNumber(t.Context(), number); err != nil || time.Since(start) != 0 {
				t.Errorf("command %d was applied after %s, %v", number, time.Since(start), err)
			}
		}
		commit(2)
		awaitNumber(2) // begins while the follower gathers
		done := make(chan struct{})
		go func() { awaitNumber(3); close(done) }() // begins before the command is committed
		synctest.Wait()
		commit(1)
		<-done
		commit(1)
		r.engine.Lead(true)
		start := time.Now()
		if r.mustAdd(1, service.Session{}); time.Since(start) != 0 {
			t.Errorf("the new leader answered after %s", time.Since(start))
		}
	})
}

// A subscriber that begins to wait for the next command gets it at once, even if the follower gathers
// commands.
func TestGatheringEndsForSubscriber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, commit := follower(t)
		release := make(chan struct{})
		var late []time.Duration
		enough := errors.New("enough")
		start := time.Now()
		ended := make(chan error, 1)
		go func() {
			ended <- r.g.TailFrom(t.Context(), service.Token{Number: 1}, func(service.TailEntry) error {
				late = append(late, time.Since(start))
				if len(late) == 2 {
					return enough
				}
				<-release
				return nil
			})
		}()
		synctest.Wait()
		commit(2) // nobody waits for the second command yet, so the follower gathers
		close(release)
		if err := <-ended; !errors.Is(err, enough) {
			t.Fatal(err)
		}
		if late[1] != 0 {
			t.Errorf("the second command came after %s", late[1])
		}
	})
}

func TestFollowerExecutesLargeBatchAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, commit := follower(t)
		commit(2) // the follower gathers the second command
		r.engine.Append(slices.Repeat([]engine.Entry{{Kind: engine.KindCommand, Data: entryOf(&codec.Header{Origin: 1, Time: 1}, num(1))}}, applyqueue.ManyEntries)...)
		synctest.Wait()
		commit(1) // and gathers again
		if got := r.g.Status().Number; got != 2+applyqueue.ManyEntries {
			t.Errorf("%d commands were executed, not %d", got, 2+applyqueue.ManyEntries)
		}
	})
}
