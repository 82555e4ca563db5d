package replica

import (
	"encoding/binary"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

// The machine enforces the group's quota: each command brings it along, in fsm.Entry.Quota. It is part
// of the replicated state. It begins as GroupConfig.FirstQuota and changes at a controlQuota, so at
// the same command on all replicas. A restored backup does not change it.

// quota is a limit in bytes, 0 for none. Of two quotas, the one with the higher "at" is the later one
// (see service.GroupInfo.QuotaAt).
type quota struct {
	bytes int64
	at    uint64
}

func (q quota) append(b []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.bytes)), q.at)
}

func (d *decoder) quota() quota { return quota{int64(d.uvarint()), d.uvarint()} }

// usage is what other goroutines know of the quota.
type usage struct {
	mu     sync.Mutex
	now    service.Usage
	wanted quota
}

// Usage returns the size of this replica's state and its quota, as far as it has applied the log.
func (g *Group) Usage() service.Usage {
	u := &g.a.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.now
}

// WantQuota says which quota the group should have, with its service.GroupInfo.QuotaAt. Whenever this
// replica leads, it proposes that quota unless the group has it, or a later one.
func (g *Group) WantQuota(bytes int64, at uint64) {
	u := &g.a.usage
	u.mu.Lock()
	isNew := at > u.wanted.at
	if isNew {
		u.wanted = quota{bytes, at}
	}
	u.mu.Unlock()
	if isNew {
		g.office.wake()
	}
}

// nextQuota returns the controlQuota that is due, or nil.
func (s *shared) nextQuota() []byte {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.wanted.at <= u.now.QuotaAt || s.level.Load() < level.Quotas {
		return nil
	}
	return u.wanted.append([]byte{byte(controlQuota)})
}

// changeQuota executes a controlQuota.
func (a *applier) changeQuota(d *decoder, at engine.Position) error {
	q := d.quota()
	if d.bad {
		return unknownEntry(at, errUnknownControl)
	}
	if q.at <= a.st.quota.at {
		return nil
	}
	if a.st.quota = q; at > a.progress.position() {
		a.log.Info("the group has another quota", "bytes", q.bytes, "number", a.st.number)
	}
	return nil
}

// publishUsage does nothing while the commands of a lost machine are replayed, so the usage never goes back.
func (a *applier) publishUsage() {
	if a.machine == nil || a.at < a.progress.position() {
		return
	}
	now := service.Usage{Quota: a.st.quota.bytes, QuotaAt: a.st.quota.at}
	if size := a.opened.Size; size != nil {
		now.Counted, now.Size = true, size()
	}
	a.usage.mu.Lock()
	a.usage.now = now
	a.usage.mu.Unlock()
}
