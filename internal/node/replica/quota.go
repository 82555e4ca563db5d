package replica

import (
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// The machine enforces the group's quota: each command brings it along, in fsm.Entry.Quota. It is part
// of the replicated state. It begins as GroupConfig.FirstQuota and changes at a codec.ControlQuota, so at
// the same command on all replicas. A restored backup does not change it.

// usage is what other goroutines know of the quota and the limits.
type usage struct {
	mu           sync.Mutex
	now          service.Usage
	wanted       codec.Quota
	wantedLimits codec.Limits
}

// Usage returns the size of this replica's state and its quota, as far as it has applied the log.
func (g *Group) Usage() service.Usage {
	u := g.a.usage.get()
	table := g.a.keys.Load()
	u.Keys, u.KeysPercent = table.Usage()
	if u.KeysPercent >= service.KeysWarnPercent && g.cfg.DescribeOwner != nil {
		u.KeysCaller, u.KeysPercent = table.FullestCaller(g.cfg.DescribeOwner)
	}
	return u
}

func (u *usage) get() service.Usage {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.now
}

// WantQuota says which quota the group should have, with its service.GroupInfo.QuotaAt. Whenever this
// replica leads, it proposes that quota unless the group has it, or a later one.
func (g *Group) WantQuota(bytes int64, at uint64) {
	u := &g.a.usage
	u.mu.Lock()
	isNew := at > u.wanted.At
	if isNew {
		u.wanted = codec.Quota{Bytes: bytes, At: at}
	}
	u.mu.Unlock()
	if isNew {
		g.leaderLoop.wake()
	}
}

// nextQuota returns the codec.ControlQuota that is due, or nil.
func (s *shared) nextQuota() []byte {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.wanted.At <= u.now.QuotaAt || s.level.Load() < level.Quotas {
		return nil
	}
	return u.wanted.Append([]byte{byte(codec.ControlQuota)})
}

// changeQuota executes a codec.ControlQuota.
func (a *applier) changeQuota(d *codec.Decoder, at engine.Position) error {
	q := d.Quota()
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	if q.At <= a.st.quota.At {
		return nil
	}
	if a.st.quota = q; a.isNew(at) {
		a.log.Info("the group has another quota", "bytes", q.Bytes, "number", a.st.number)
	}
	return nil
}

// publishUsage does nothing while the commands of a lost machine are replayed, so the usage never goes back.
func (a *applier) publishUsage() {
	if a.machine == nil || a.at < a.progress.Position() {
		return
	}
	a.keys.Store(a.st.keys)
	a.publishConsumers()
	now := service.Usage{Quota: a.st.quota.Bytes, QuotaAt: a.st.quota.At, LimitsAt: a.st.limits.At}
	if size := a.opened.Size; size != nil {
		now.Counted, now.Size = true, size()
	}
	a.usage.mu.Lock()
	a.usage.now = now
	a.usage.mu.Unlock()
}
