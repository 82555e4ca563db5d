package discovery

import (
	"bytes"
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/memberlist"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Status is a member's state according to gossip.
type Status uint8

// Statuses. A suspected member counts as alive until it is declared failed.
const (
	Alive Status = iota
	Failed
	Left
)

func (s Status) String() string { return [...]string{"alive", "failed", "left"}[s] }

// Member is one node as known by gossip.
type Member struct {
	ID   engine.NodeID
	Name string
	// GossipAddr, PeerAddr and ClientAddr are "address:port". ClientAddr may be empty
	// or contain a host name.
	GossipAddr, PeerAddr, ClientAddr string
	Status                           Status
	// Since is when this node noticed the current status.
	Since   time.Time
	Version string
	// Level is the highest feature level that the node can work at.
	Level   int
	Cluster engine.UUID
	Self    bool
	Meta    Meta
}

// record is one entry of memberTable.
type record struct {
	name   string
	addr   netip.AddrPort
	meta   Meta
	level  int // highest feature level that the node can work at
	status Status
	since  time.Time
}

// memberTable is written by memberlist's callbacks and read by the pool. memberlist holds
// its node lock while it runs a callback. So a callback must not call memberlist, must not
// log, and may wait only for mu. No code does slow work while it holds mu.
//
// Invariants, under mu: byName has one record for each name. Of all records with the same id,
// only the record accepted last can be Alive. No stranger has the id of an Alive record. encoded is
// the encoding of self.meta.
type memberTable struct {
	mu         sync.Mutex
	self       record
	levelMin   int // see Config.LevelMin
	encoded    []byte
	leaving    bool
	byName     map[string]*record
	departures departures
	conflicts  conflicts
	strangers  map[engine.UUID]record
	second     secondCluster
	changed    chan struct{}

	dirty   chan struct{} // capacity 1: wakes maintainLoop
	publish chan struct{} // capacity 1: this node's metadata has changed
	// echoes counts state exchanges that this node had with itself.
	echoes  atomic.Uint64
	count   atomic.Int64 // number of members, for memberlist's queue
	outbox  *memberlist.TransmitLimitedQueue
	metrics *metrics
	now     func() time.Time
}

func newMemberTable(self record, t Timing, met *metrics) (*memberTable, error) {
	h := &memberTable{
		self: self, byName: map[string]*record{}, strangers: map[engine.UUID]record{},
		departures: departures{byRun: map[runKey]departure{}, kept: t.FailedKept},
		conflicts:  conflicts{kept: max(time.Minute, 3*t.PushPullInterval)},
		second:     secondCluster{seen: map[netip.AddrPort]time.Time{}, listed: map[netip.AddrPort]bool{}},
		changed:    make(chan struct{}), dirty: make(chan struct{}, 1), publish: make(chan struct{}, 1),
		metrics: met, now: time.Now,
	}
	h.outbox = &memberlist.TransmitLimitedQueue{
		NumNodes: func() int { return int(h.count.Load()) }, RetransmitMult: memberlist.DefaultLANConfig().RetransmitMult,
	}
	var err error
	h.encoded, err = h.self.meta.encode()
	return h, err
}

// membersChanged announces a change of Members. The caller holds mu.
func (h *memberTable) membersChanged() {
	close(h.changed)
	h.changed = make(chan struct{})
	h.count.Store(int64(len(h.byName)))
	notify.Poke(h.dirty)
}

// announceChange is membersChanged for a caller that does not hold mu.
func (h *memberTable) announceChange() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.membersChanged()
}

// cluster returns this node's cluster, or zero.
func (h *memberTable) cluster() engine.UUID {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.self.meta.Cluster
}

func recordOf(n *memberlist.Node) (record, error) {
	meta, err := decodeMeta(n.Meta)
	if err != nil {
		return record{}, err
	}
	ip, ok := netip.AddrFromSlice(n.Addr)
	if ip = ip.Unmap(); !ok || ip.IsUnspecified() || n.Port == 0 {
		return record{}, errMeta
	}
	if err := checkName(n.Name); err != nil {
		return record{}, err
	}
	return record{name: n.Name, addr: netip.AddrPortFrom(ip, n.Port), meta: meta, level: int(n.DMax)}, nil
}

// NotifyJoin is called when a member becomes alive, after NotifyAlive has admitted it.
func (h *memberTable) NotifyJoin(n *memberlist.Node) { h.put(n, true) }

// NotifyUpdate is called when a member's metadata or address has changed.
func (h *memberTable) NotifyUpdate(n *memberlist.Node) { h.put(n, false) }

func (h *memberTable) put(n *memberlist.Node, came bool) {
	r, err := recordOf(n)
	if err != nil {
		return // NotifyAlive has already refused this member
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	r.since = h.now()
	if old := h.byName[n.Name]; old != nil && old.status == Alive && !came {
		r.since = old.since
	}
	if came {
		h.metrics.changes.WithLabelValues(Alive.String()).Inc()
	}
	h.byName[n.Name] = &r
	h.conflicts.remove(&r)
	delete(h.strangers, r.meta.ID)
	delete(h.second.seen, r.addr)
	h.membersChanged()
}

// NotifyLeave is called when a member is gone. If this node knows a departure message about the
// member (see addDeparture), its status becomes Left. Otherwise its status becomes Failed.
func (h *memberTable) NotifyLeave(n *memberlist.Node) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.byName[n.Name]
	if r == nil {
		return
	}
	status := Failed
	if h.departures.has(r.meta.ID, r.meta.Run) || n.Name == h.self.name {
		status = Left
	}
	h.setStatus(r, status)
}

// setStatus replaces the record instead of changing it, because ForceLeave reads a record after
// it has released mu. The caller holds mu.
func (h *memberTable) setStatus(r *record, s Status) {
	next := *r
	next.status, next.since = s, h.now()
	h.byName[r.name] = &next
	h.metrics.changes.WithLabelValues(s.String()).Inc()
	h.membersChanged()
}

// NodeMeta returns this node's encoded metadata.
func (h *memberTable) NodeMeta(int) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.encoded
}

// NotifyMsg receives a broadcast message.
func (h *memberTable) NotifyMsg(b []byte) {
	cluster, d, err := decodeMessage(b)
	if err != nil {
		h.metrics.refused[refusedMalformed].Inc()
		return
	}
	if h.isForeign(cluster) {
		h.metrics.refused[refusedCluster].Inc()
		return
	}
	if h.addDeparture(d) {
		h.broadcastDeparture(d)
	}
}

func (h *memberTable) isForeign(cluster engine.UUID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.isOtherCluster(cluster)
}

// isOtherCluster reports whether c and this node's cluster are two different clusters.
// The caller holds mu.
func (h *memberTable) isOtherCluster(c engine.UUID) bool {
	none := engine.UUID{}
	return c != none && h.self.meta.Cluster != none && c != h.self.meta.Cluster
}

// broadcastDeparture queues a departure for all members.
func (h *memberTable) broadcastDeparture(d departure) {
	h.mu.Lock()
	msg := encodeDeparture(h.self.meta.Cluster, d)
	h.mu.Unlock()
	h.outbox.QueueBroadcast(broadcast(msg))
}

// broadcast is one queued message. The queue stays short: each node queues a departure
// only once, and departuresMax limits the number of departures.
type broadcast []byte

func (b broadcast) Invalidates(o memberlist.Broadcast) bool {
	x, ok := o.(broadcast)
	return ok && bytes.Equal(b, x)
}
func (b broadcast) Message() []byte { return b }
func (b broadcast) Finished()       {}

// GetBroadcasts returns the messages for the next gossip packet.
func (h *memberTable) GetBroadcasts(overhead, limit int) [][]byte {
	return h.outbox.GetBroadcasts(overhead, limit)
}

// LocalState returns this node's part of a full state exchange.
func (h *memberTable) LocalState(bool) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := gossipState{Cluster: h.self.meta.Cluster, Sender: h.self.meta.ID, Run: h.self.meta.Run, Departures: h.departures.all()}
	return s.encode()
}

// MergeRemoteState processes the other node's part of a full state exchange. New
// departures are not broadcast, because further exchanges spread them.
func (h *memberTable) MergeRemoteState(b []byte, _ bool) {
	s, err := decodeState(b)
	if err != nil {
		h.metrics.refused[refusedMalformed].Inc()
		return
	}
	h.mu.Lock()
	echo := s.Sender == h.self.meta.ID && s.Run == h.self.meta.Run
	foreign := h.isOtherCluster(s.Cluster)
	h.mu.Unlock()
	switch {
	case echo:
		h.echoes.Add(1)
	case foreign:
		h.metrics.refused[refusedCluster].Inc()
	default:
		for _, d := range s.Departures {
			h.addDeparture(d)
		}
	}
}

// addDeparture records a departure: the message that a member has left the cluster. It reports
// whether the departure was new.
func (h *memberTable) addDeparture(d departure) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if d.ID == h.self.meta.ID && d.Run == h.self.meta.Run && !h.leaving {
		h.newRun() // somebody declared this running node gone: continue under a new run number
		return false
	}
	if !h.departures.add(d, h.now()) {
		return false
	}
	for _, r := range h.byName {
		if r.status == Failed && r.meta.ID == d.ID && r.meta.Run == d.Run {
			h.setStatus(r, Left)
		}
	}
	return true
}

// newRun takes and publishes a new run number. The caller holds mu.
func (h *memberTable) newRun() {
	m := h.self.meta
	m.Run = rand.Uint64()
	_ = h.setMeta(m) // cannot fail: the encoding keeps its length
}

// setMeta replaces this node's metadata. The caller holds mu.
func (h *memberTable) setMeta(m Meta) error {
	b, err := m.encode()
	if err != nil {
		return err
	}
	if bytes.Equal(b, h.encoded) {
		return nil
	}
	h.self.meta, h.encoded = m, b
	h.membersChanged()
	notify.Poke(h.publish)
	return nil
}

// snapshot returns a copy of the table, sorted by name. It leaves out members of other
// clusters, which may have been admitted before this node belonged to a cluster.
func (h *memberTable) snapshot() []record {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := make([]record, 0, len(h.byName))
	for _, r := range h.byName {
		if r.name == h.self.name {
			own := *r
			own.meta = h.self.meta // newer than memberlist's copy
			out = append(out, own)
		} else if !h.isOtherCluster(r.meta.Cluster) {
			out = append(out, *r)
		}
	}
	slices.SortFunc(out, func(a, b record) int { return cmp.Compare(a.name, b.name) })
	return out
}

func (h *memberTable) changedChan() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changed
}

// removeOld removes the members that failed or left long enough ago.
func (h *memberTable) removeOld(t Timing) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.now()
	for name, r := range h.byName {
		age := now.Sub(r.since)
		if name != h.self.name && (r.status == Failed && age > t.FailedKept || r.status == Left && age > t.LeftKept) {
			delete(h.byName, name)
			h.membersChanged()
		}
	}
	h.departures.expire(now)
	h.forgetStrangers(now)
}
