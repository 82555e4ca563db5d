package server

import (
	"context"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// machineKind is what the server must know of a group's state machine to interpret requests.
type machineKind struct {
	name          string // "" if no replica has reported it yet
	hasTypedCalls bool
	isCurrent     bool // false while the replica may run a build that the group has replaced since
}

func machineKindOf(m *service.MachineStatus) machineKind {
	isCatchingUp := m.State == "starting" || m.State == "replaying"
	return machineKind{name: m.Name, hasTypedCalls: m.TypedCalls, isCurrent: m.Name == kv.Name || m.Name != "" && !isCatchingUp}
}

// newestMachineKind asks the replica that has applied the latest upgrade.
func newestMachineKind(replicas []service.ReplicaStatus) machineKind {
	newest := new(service.MachineStatus)
	for i := range replicas {
		m := &replicas[i].Machine
		if m.Name != "" && (m.UpgradedAt > newest.UpgradedAt || m.UpgradedAt == newest.UpgradedAt && !machineKindOf(newest).isCurrent) {
			newest = m
		}
	}
	return machineKindOf(newest)
}

// machineOf returns the kind of a group's state machine, as it was at most machineKindTTL ago.
func (s *Server) machineOf(ctx context.Context, group string) (machineKind, error) {
	kind, ok := s.machineKinds.get(group)
	if ok {
		return kind, nil
	}
	if st, err := s.svc.LocalStatus(group); err == nil {
		kind = machineKindOf(&st.Machine)
	}
	if !kind.isCurrent {
		st, err := s.svc.GroupStatus(ctx, group)
		if err != nil {
			return machineKind{}, err
		}
		kind = newestMachineKind(st.Replicas)
	}
	if kind.isCurrent {
		s.machineKinds.put(group, kind)
	}
	return kind, nil
}

const (
	machineKindsMax = 1024
	machineKindTTL  = 5 * time.Second
)

// machineKindCache saves asking for a group's status on each request.
type machineKindCache struct {
	mu      sync.Mutex
	byGroup map[string]cachedMachine
}

type cachedMachine struct {
	kind  machineKind
	until time.Time
}

func (c *machineKindCache) get(group string) (machineKind, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cached := c.byGroup[group]; time.Now().Before(cached.until) {
		return cached.kind, true
	}
	return machineKind{}, false
}

func (c *machineKindCache) put(group string, kind machineKind) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byGroup == nil || len(c.byGroup) >= machineKindsMax {
		c.byGroup = map[string]cachedMachine{}
	}
	c.byGroup[group] = cachedMachine{kind, time.Now().Add(machineKindTTL)}
}
