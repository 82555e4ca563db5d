package clients

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// The checks of locks, and their counters.
const (
	checkFencing = "fencing tokens rise"
	checkHolders = "a lock has one holder"

	countGranted  = "a lock is granted"
	countLockLost = "a holder loses its lock"
)

// contest is what the users of one lock know together.
type contest struct {
	mu   sync.Mutex
	last *client.Lock // the latest grant that its holder could use
}

// contend takes and releases a lock again and again.
func (u *user) contend(c *contest) {
	for u.pause() {
		ctx, cancel := u.deadline()
		call := u.judge.begin(u.life, u, "lock")
		l, err := u.group.KV().Lock(ctx, ledger.LockPrefix+"a", client.LockOptions{Timeout: plan.Spread(u.r, time.Second, 6*time.Second)})
		if cancel(); err != nil {
			u.failedAsCaller(call, err)
			continue
		}
		u.granted(call, c, l)
		holding, release := context.WithCancel(l.Context())
		stop := context.AfterFunc(u.busy, release)
		world.Sleep(holding, plan.Spread(u.r, time.Millisecond, 5*time.Second))
		if stop(); l.Context().Err() != nil {
			u.w.Count(countLockLost)
		}
		release()
		ctx, cancel = u.deadline()
		call = u.judge.begin(u.life, u, "unlock")
		u.failedAsCaller(call, l.Unlock(ctx))
		cancel()
	}
}

// granted judges a grant. A new history ends all sessions at once, so it promises nothing to earlier holders.
func (u *user) granted(call *call, c *contest, l *client.Lock) {
	u.judge.mu.Lock()
	u.judge.ended(call, "token %d", l.Token())
	u.judge.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.Context().Err() != nil {
		return
	}
	u.w.Count(countGranted)
	switch before := c.last; {
	case before == nil || u.w.Ledger.Expected(call.group, ledger.Destroy, ledger.Restore, ledger.Recover) || u.w.Ledger.Expected("system", ledger.Recover):
	case l.Token() <= before.Token():
		u.judge.fail(call, checkFencing, "got the token %d after %d", l.Token(), before.Token())
	case before.Context().Err() == nil:
		u.judge.fail(call, checkHolders, "got the token %d while the holder of %d still counts on the lock", l.Token(), before.Token())
	}
	c.last = l
}

// failedAsCaller ends a call that needs the newest feature level. The error may be nil.
func (u *user) failedAsCaller(c *call, err error) {
	if err == nil || errors.Is(err, client.ErrUnsupported) && u.w.Plan.Setup.Level != 0 {
		u.judge.left(c)
		return
	}
	u.judge.failed(c, client.Token{}, err)
}
