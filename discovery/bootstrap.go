package discovery

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file decides which nodes form a new cluster. The decision is a pure function of
// what this node has durably promised and of what it sees of other nodes, that is, what they
// publish by gossip.
// bootstrapper.go stores the promises, publishes them and acts on the decisions.
//
// A node with bootstrap_expect = E passes through these phases. It never goes back,
// except where noted:
//
//	none -> prepared(S) -> ready(S) -> formed(cluster)
//
//	prepared(S)  "I would form a cluster with exactly these E nodes." The node
//	             may still change to another set S.
//	ready(S)     "I will never form a cluster with any other set." A node goes
//	             from prepared(S) to ready(S) when all nodes of S are alive and
//	             publish prepared(S) or ready(S), and it sees no formed node.
//	formed(c)    A node in ready(S) forms the cluster of S when every node of S
//	             has published ready(S), or any node has published that it is
//	             formed in this cluster. Or a node joins a cluster that others
//	             have formed.
//
// Rule 1: every phase is durable before it is published. A published promise counts, even if
// the message is old or was forwarded by another node. So the argument below needs no
// message order, no clock, and no node to be alive.
//
// Why two different sets that share a node never both form: a node leaves ready(S) only for
// formed, and formed is final. So a node is ready for at most one set in its life. A set
// forms only after some node has seen all its members publish ready for this set: the forming
// node itself, or the first node that formed this cluster. If two sets that share a node had
// both formed, the shared node would have been ready for both, which is impossible.
//
// Why no node of a formed set ends up in another cluster. Rule 2: a node in ready(S) gives
// up S only if it sees that some node j of S is formed in a cluster other than that of S.
// Take the first node that ever gives up S, and the j that it sees. If j had ever been
// ready(S), j would have given up S before it formed another cluster. But no node had given
// up S before. So j was never ready(S), and never will be, since formed is final. So S has
// not formed and cannot form.
//
// With fewer than 2*E nodes there is therefore at most one cluster. With 2*E or more,
// two partitions that cannot see each other may each form one; no agreement among E
// nodes can prevent that. But a node waits if it sees that other nodes have promised to
// form a cluster: while a set is ready and could still form, a node outside the set
// prepares nothing.
//
// What may block: a node of S may be lost forever after it was ready and before the cluster
// has formed. Or two sets may each need a node of the other set. Then the promises still
// bind the other nodes, so they wait. bootstrapDecision.Complaint says which nodes wait for which,
// and an operator must decide. Starting a stopped node with --force-new makes it forget its
// promise. That is safe only if no node of the promised set has formed. Waiting a moment before
// preparing for a new set (bootstrapper.go) makes such blocks rare; safety does not depend on
// this wait.

// Phase is a node's progress in forming a cluster.
type Phase uint8

// Phases.
const (
	PhaseNone Phase = iota
	PhasePrepared
	PhaseReady
	PhaseFormed
)

func (p Phase) String() string {
	return [...]string{"none", "prepared", "ready", "formed"}[min(p, PhaseFormed)]
}

// Agreement is a node's durable promise.
type Agreement struct {
	Phase Phase
	// Set holds the ids of the nodes that are to form a cluster, in ascending order. It
	// is set in the phases prepared and ready.
	Set []engine.UUID
	// Cluster is set in the phase formed.
	Cluster engine.UUID
}

func (a Agreement) equal(b Agreement) bool {
	return a.Phase == b.Phase && a.Cluster == b.Cluster && slices.Equal(a.Set, b.Set)
}

// sighting is what this node knows about another node.
type sighting struct {
	ID   engine.UUID
	Name string
	Addr string
	// Alive: gossip reports the node as running.
	Alive     bool
	Expect    int
	Agreement Agreement
}

func (s *sighting) String() string {
	return fmt.Sprintf("%s (%s at %s)", s.Name, s.ID, s.Addr)
}

// bootstrapAct is the action to take before bootstrapDecision.Next is stored.
type bootstrapAct uint8

// The actions. After the act, store bootstrapDecision.Next.
const (
	actNone bootstrapAct = iota
	// actForm: form cluster Next.Cluster with the nodes in bootstrapDecision.Set.
	actForm
	// actJoin: join cluster Next.Cluster, which other nodes have formed.
	actJoin
)

// bootstrapDecision is the result of decideBootstrap.
type bootstrapDecision struct {
	Act bootstrapAct
	// Next is the node's new promise. Store it durably, after the act if there is one, and
	// only then publish it.
	Next Agreement
	// Set is the set of nodes to form a cluster with, for actForm.
	Set []engine.UUID
	// Complaint is a problem that an operator must solve. Waiting is what the node
	// waits for.
	Complaint, Waiting string
}

// setHash hashes a sorted set of node ids.
func setHash(set []engine.UUID) [32]byte {
	h := sha256.New()
	fmt.Fprintf(h, "diarchy cluster of %d\n", len(set))
	for _, id := range set {
		h.Write(id[:])
	}
	return [32]byte(h.Sum(nil))
}

// clusterOfSet returns the UUID of the cluster that a sorted set of nodes forms. Node.Form
// computes the same UUID.
func clusterOfSet(set []engine.UUID) engine.UUID { return catalogue.ClusterID(nodeIDs(set)) }

func compareIDs(a, b engine.UUID) int { return bytes.Compare(a[:], b[:]) }

// ascending reports whether a set is sorted and has no duplicates.
func ascending(set []engine.UUID) bool {
	for i := 1; i < len(set); i++ {
		if compareIDs(set[i-1], set[i]) >= 0 {
			return false
		}
	}
	return true
}

// bootstrapView is the state on which one decision is based: this node and all others
// that it sees.
type bootstrapView struct {
	self   sighting
	others []sighting
	byID   map[engine.UUID]*sighting
}

// decideBootstrap decides the next step. The first argument is this node with its durable promise. The
// second argument lists the other nodes that this node sees: each id once, and no nodes that
// have left.
func decideBootstrap(self sighting, others []sighting) bootstrapDecision {
	v := bootstrapView{self: self, others: others, byID: make(map[engine.UUID]*sighting, len(others)+1)}
	for i := range others {
		v.byID[others[i].ID] = &others[i]
	}
	v.byID[self.ID] = &v.self
	switch self.Agreement.Phase {
	case PhaseFormed:
		return v.stay("", "")
	case PhaseReady:
		return v.decideReady()
	}
	return v.decideFree()
}

func (v *bootstrapView) stay(complaint, waiting string) bootstrapDecision {
	return bootstrapDecision{Next: v.self.Agreement, Complaint: complaint, Waiting: waiting}
}

func join(cluster engine.UUID) bootstrapDecision {
	return bootstrapDecision{Act: actJoin, Next: Agreement{Phase: PhaseFormed, Cluster: cluster}}
}

// formedClusters returns one member of each formed cluster that this node sees, preferably a
// member that is alive.
func (v *bootstrapView) formedClusters() map[engine.UUID]*sighting {
	seen := map[engine.UUID]*sighting{}
	for i := range v.others {
		o := &v.others[i]
		if o.Agreement.Phase != PhaseFormed {
			continue
		}
		if w := seen[o.Agreement.Cluster]; w == nil || !w.Alive {
			seen[o.Agreement.Cluster] = o
		}
	}
	return seen
}

// decideReady: this node is bound to S. It may only form the cluster of S, unless it
// sees proof that S can never form.
func (v *bootstrapView) decideReady() bootstrapDecision {
	set := v.self.Agreement.Set
	mine, seen := clusterOfSet(set), v.formedClusters()
	if seen[mine] != nil {
		return v.form(set)
	}
	for _, id := range set {
		if s := v.byID[id]; s != nil && s.Agreement.Phase == PhaseFormed {
			return join(s.Agreement.Cluster) // rule 2
		}
	}
	for cluster, w := range seen {
		return v.stay(fmt.Sprintf("this node has promised to form cluster %s with %s, but %s belongs to cluster %s: "+
			"separate the two clusters (gossip label or join addresses). Or stop this node, make sure that no node of its set has formed, and start it with --force-new",
			mine, v.names(set), w, cluster), "")
	}
	var missing []string
	for _, id := range set {
		s := v.byID[id]
		switch {
		case s == nil:
			missing = append(missing, fmt.Sprintf("%s (not seen)", id))
		case s.Agreement.Phase == PhaseReady && slices.Equal(s.Agreement.Set, set):
		case s.Agreement.Phase == PhaseReady:
			return v.stay(fmt.Sprintf("this node has promised to form a cluster with %s, and %s has promised to form one with %s: "+
				"unless one of the two sets forms, stop all these nodes, make sure that none has formed a cluster, and start them with --force-new",
				v.names(set), s, v.names(s.Agreement.Set)), "")
		default:
			missing = append(missing, s.String())
		}
	}
	if len(missing) > 0 {
		return v.stay("", "promised to form a cluster; waiting for the same promise from: "+strings.Join(missing, ", "))
	}
	return v.form(set)
}

func (v *bootstrapView) form(set []engine.UUID) bootstrapDecision {
	return bootstrapDecision{Act: actForm, Set: set, Next: Agreement{Phase: PhaseFormed, Cluster: clusterOfSet(set)}}
}

// decideFree: this node has made no final promise yet.
func (v *bootstrapView) decideFree() bootstrapDecision {
	if seen := v.formedClusters(); len(seen) > 0 {
		return v.joinFormed(seen)
	}
	expect := v.self.Expect
	if expect == 0 {
		return v.stay("", "waiting for a cluster to join (bootstrap_expect is not set, so this node does not form one)")
	}
	for i := range v.others {
		if o := &v.others[i]; o.Alive && o.Expect != 0 && o.Expect != expect {
			return v.stay(fmt.Sprintf("bootstrap_expect differs: it is %d on this node, %s (%s at %s), and %d on %s: set the same value on all nodes that form the cluster, and none on nodes that join later",
				expect, v.self.Name, v.self.ID, v.self.Addr, o.Expect, o), "")
		}
	}
	set, why := v.chooseSet()
	if set == nil {
		return v.stay("", why)
	}
	if own := v.self.Agreement; own.Phase != PhasePrepared || !slices.Equal(own.Set, set) {
		return bootstrapDecision{Next: Agreement{Phase: PhasePrepared, Set: set}, Waiting: "preparing to form a cluster with " + v.names(set)}
	}
	var missing []string
	for _, id := range set {
		s := v.byID[id]
		agrees := s != nil && s.Agreement.Phase != PhaseNone && slices.Equal(s.Agreement.Set, set)
		if !agrees || id != v.self.ID && !s.Alive {
			missing = append(missing, v.name(id))
		}
	}
	if len(missing) > 0 {
		return v.stay("", "prepared to form a cluster with "+v.names(set)+"; waiting until these have prepared for the same: "+strings.Join(missing, ", "))
	}
	return bootstrapDecision{Next: Agreement{Phase: PhaseReady, Set: set}, Waiting: "promising to form a cluster with " + v.names(set)}
}

// joinFormed joins the cluster that other nodes have formed. If there are several, an
// operator must decide.
func (v *bootstrapView) joinFormed(seen map[engine.UUID]*sighting) bootstrapDecision {
	if len(seen) > 1 {
		var each []string
		for c, w := range seen {
			each = append(each, fmt.Sprintf("%s belongs to cluster %s", w, c))
		}
		slices.Sort(each)
		return v.stay("this node belongs to no cluster and sees several: "+strings.Join(each, ", ")+"; separate them with gossip labels", "")
	}
	for cluster, w := range seen {
		if w.Alive {
			return join(cluster)
		}
		return v.stay("", fmt.Sprintf("waiting for %s or another node of cluster %s to come back", w, cluster))
	}
	return v.stay("", "")
}

// chooseSet returns the set to prepare for. It prefers a set that some node has
// promised and that can still form. Otherwise it takes the smallest ids among the free
// nodes. If this node must wait, it returns nil and the reason.
func (v *bootstrapView) chooseSet() ([]engine.UUID, string) {
	var best []engine.UUID
	for i := range v.others {
		o := &v.others[i]
		if o.Agreement.Phase != PhaseReady || !v.canForm(o.Agreement.Set) {
			continue
		}
		if !slices.Contains(o.Agreement.Set, v.self.ID) {
			return nil, fmt.Sprintf("waiting for %s to form a cluster; this node joins it afterwards", v.names(o.Agreement.Set))
		}
		if h := o.Agreement.Set; best == nil || compareHashes(h, best) < 0 {
			best = h
		}
	}
	if best != nil {
		return best, ""
	}
	free := []engine.UUID{v.self.ID}
	for i := range v.others {
		if o := &v.others[i]; o.Alive && o.Expect == v.self.Expect && o.Agreement.Phase != PhaseReady {
			free = append(free, o.ID)
		}
	}
	slices.SortFunc(free, compareIDs)
	if len(free) < v.self.Expect {
		return nil, fmt.Sprintf("waiting for more nodes: found %d of %d (bootstrap_expect)", len(free), v.self.Expect)
	}
	free = free[:v.self.Expect]
	if !slices.Contains(free, v.self.ID) {
		return nil, fmt.Sprintf("waiting for %s to form a cluster; this node is not needed for bootstrap_expect and joins afterwards", v.names(free))
	}
	return free, ""
}

// isEverybody reports whether a set with this node has all the other nodes that it sees, and whether those are the ones at
// its sorted join addresses. Then only a node that it cannot know of may still come (seeds.go). A node that is alone cannot tell.
func isEverybody(set []engine.UUID, others []sighting, listed []string) bool {
	var addrs []string
	for _, o := range others {
		if !slices.Contains(set, o.ID) {
			return false
		}
		addrs = append(addrs, o.Addr)
	}
	slices.Sort(addrs)
	return len(addrs) > 0 && slices.Equal(addrs, listed)
}

// canForm returns false if one of the given nodes has promised to form a cluster with another
// set of nodes. Then the given set can never form a cluster.
func (v *bootstrapView) canForm(set []engine.UUID) bool {
	for _, id := range set {
		if s := v.byID[id]; s != nil && s.Agreement.Phase == PhaseReady && !slices.Equal(s.Agreement.Set, set) {
			return false
		}
	}
	return true
}

func compareHashes(a, b []engine.UUID) int {
	x, y := setHash(a), setHash(b)
	return bytes.Compare(x[:], y[:])
}

func (v *bootstrapView) name(id engine.UUID) string {
	if s := v.byID[id]; s != nil {
		return s.Name
	}
	return id.String()
}

func (v *bootstrapView) names(set []engine.UUID) string {
	out := make([]string, len(set))
	for i, id := range set {
		out[i] = v.name(id)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}
