package readquorum

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// A random search over a model of Raft with changes of one voter, in which the real Rounds decide the reads. Elections and
// replication are single steps. The messages of reads are delayed, reordered and lost. Nobody steps down for lack of a quorum.

// defect breaks one condition of docs/internals/adr/0012-reads-at-followers.md.
type defect string

const (
	lateResponse      defect = "1: a response counts for the newest round"
	freshLeader       defect = "2: the leader has committed no entry of its term"
	formerLeader      defect = "2: the leader does not lead any more"
	uncommittedChange defect = "3: the leader names uncommitted voters"
	readersVoters     defect = "4: the reader counts its own voters"
	learnerCounts     defect = "4: a learner counts itself"
	anyTerm           defect = "5: a voter counts in any term"
	oneTooFew         defect = "6: one voter too few counts"
)

const replicas = 6

type entry struct {
	term   uint64
	voters []int // nil unless the entry changes them
}

type replica struct {
	term, ledTerm uint64
	leader        int
	log           []entry
	commit        int
	match         [replicas]int
	rounds        Rounds[int, int] // a round's value is the commit index of the group when it began
}

// voters returns the newest voters in the log, and whether they are known to be committed.
func (r *replica) voters() ([]int, bool) {
	i := len(r.log) - 1
	for r.log[i].voters == nil {
		i--
	}
	return r.log[i].voters, i < r.commit
}

func (r *replica) leads() bool { return r.ledTerm == r.term }

func (r *replica) hasCommittedIn(term uint64) bool { return r.log[r.commit-1].term == term }

func (r *replica) isBehind(o *replica) bool {
	a, b := r.log[len(r.log)-1].term, o.log[len(o.log)-1].term
	return a < b || a == b && len(r.log) < len(o.log)
}

type model struct {
	rng       *rand.Rand
	defect    defect
	all       [replicas]replica
	side      [replicas]bool // elections and entries do not pass between the sides, but the messages of reads do
	flight    []func()
	committed int
	served    int
	failure   string
}

func newModel(seed uint64, d defect) *model {
	m := &model{rng: rand.New(rand.NewPCG(seed, 1)), defect: d, committed: 1}
	first := []int{0, 1, 2, 3, 4}[:2+m.rng.IntN(4)]
	for i := range m.all {
		m.all[i] = replica{term: 1, log: []entry{{1, first}}, commit: 1}
	}
	m.elect(0)
	return m
}

func (m *model) step() {
	id := m.rng.IntN(replicas)
	switch n := m.rng.IntN(100); {
	case n < 3:
		m.side[id] = !m.side[id]
	case n < 6:
		m.elect(id)
	case n < 20:
		m.propose(m.all[id].leader, id)
	case n < 45:
		m.replicate(m.all[id].leader)
	case n < 55:
		m.read(id)
	default:
		for range min(3, len(m.flight)) {
			i := m.rng.IntN(len(m.flight))
			deliver := m.flight[i]
			m.flight = slices.Delete(m.flight, i, i+1)
			deliver()
		}
	}
}

func (m *model) elect(id int) {
	c := &m.all[id]
	voters, _ := c.voters()
	if !slices.Contains(voters, id) {
		return
	}
	term, votes := c.term+1, 0
	for _, v := range voters {
		if r := &m.all[v]; m.side[v] == m.side[id] && r.term < term {
			r.term = term
			if !c.isBehind(r) {
				r.leader = id
				votes++
			}
		}
	}
	if votes > len(voters)/2 {
		c.ledTerm, c.match = term, [replicas]int{}
		c.log = append(slices.Clip(c.log), entry{term: term})
	}
}

// propose appends an entry. If it may, the entry gives a replica a vote, or takes it away.
func (m *model) propose(id, other int) {
	l := &m.all[id]
	if !l.leads() {
		return
	}
	e := entry{term: l.term}
	if voters, isCommitted := l.voters(); isCommitted && l.hasCommittedIn(l.term) && other != id && m.rng.IntN(2) == 0 {
		if e.voters = slices.DeleteFunc(slices.Clone(voters), func(v int) bool { return v == other }); len(e.voters) == len(voters) {
			e.voters = append(e.voters, other)
		}
	}
	l.log = append(slices.Clip(l.log), e)
}

// replicate sends the log to most replicas on the leader's side, and then commits what a majority has.
func (m *model) replicate(id int) {
	l := &m.all[id]
	if !l.leads() {
		return
	}
	for i := range m.all {
		if f := &m.all[i]; i == id || m.side[i] == m.side[id] && f.term <= l.term && m.rng.IntN(4) > 0 {
			f.term, f.leader, f.log, f.commit = l.term, id, l.log, max(f.commit, l.commit)
			l.match[i] = len(l.log)
		}
	}
	voters, _ := l.voters()
	holders := 0
	for _, v := range voters {
		if l.match[v] == len(l.log) {
			holders++
		}
	}
	if holders > len(voters)/2 {
		l.commit = len(l.log)
		m.committed = max(m.committed, l.commit)
	}
}

func (m *model) read(id int) {
	r := &m.all[id]
	if r.leader == id {
		return
	}
	round, leader := r.rounds.Begin(m.committed), r.leader
	r.rounds.OnTerm(round, id, r.term)
	// exchange sends a request. Its handler returns that of the response.
	exchange := func(onRequest func() func(round uint64)) {
		m.flight = append(m.flight, func() {
			onResponse := onRequest()
			m.flight = append(m.flight, func() {
				if m.defect == lateResponse {
					round = r.rounds.newest
				}
				onResponse(round)
				m.serve(id)
			})
		})
	}
	exchange(func() func(uint64) {
		g, ok := m.grant(leader, id)
		return func(round uint64) {
			if ok {
				r.rounds.OnGrant(round, g)
			}
		}
	})
	for v := range m.all {
		if v != id && v != leader && m.rng.IntN(2) == 0 { // learners too: who is asked must not matter
			exchange(func() func(uint64) {
				term := m.all[v].term
				if m.defect == anyTerm {
					term = r.term
				}
				return func(round uint64) { r.rounds.OnTerm(round, v, term) }
			})
		}
	}
}

func (m *model) grant(id, reader int) (Grant[int], bool) {
	l := &m.all[id]
	voters, isCommitted := l.voters()
	switch m.defect {
	case readersVoters:
		voters, _ = m.all[reader].voters()
	case learnerCounts:
		if !slices.Contains(voters, reader) {
			voters = append(slices.Clip(voters), reader)
		}
	case oneTooFew:
		voters = append(slices.Clip(voters), id)
	}
	ok := (l.leads() || m.defect == formerLeader) && (l.hasCommittedIn(l.ledTerm) || m.defect == freshLeader) && (isCommitted || m.defect == uncommittedChange)
	return Grant[int]{Leader: id, Term: l.ledTerm, Index: uint64(l.commit), Voters: voters}, ok
}

func (m *model) serve(id int) {
	q := &m.all[id].rounds
	for n, index := q.Confirmed(); n > 0; n, index = q.Confirmed() {
		for _, r := range q.Open()[:n] {
			if m.served++; int(index) < r.Value {
				m.failure = fmt.Sprintf("a stale read: replica %d reads at %d, and %d was committed before", id, index, r.Value)
			}
		}
		q.Drop(n)
	}
}

const searchSeeds = 10_000

// search returns the first failure, and how many reads were served until then.
func search(d defect) (failure string, served int) {
	for seed := range uint64(searchSeeds) {
		m := newModel(seed, d)
		for i := 0; i < 400 && m.failure == ""; i++ {
			m.step()
		}
		if served += m.served; m.failure != "" {
			return fmt.Sprintf("seed %d: %s", seed, m.failure), served
		}
	}
	return "", served
}

func TestModelHasNoStaleRead_extended(t *testing.T) {
	failure, served := search("")
	if t.Logf("%d reads", served); failure != "" || served < searchSeeds {
		t.Errorf("after %d reads: %s", served, failure)
	}
}

func TestEachConditionIsNeeded_extended(t *testing.T) {
	for _, d := range []defect{lateResponse, freshLeader, formerLeader, uncommittedChange, readersVoters, learnerCounts, anyTerm, oneTooFew} {
		if failure, _ := search(d); failure == "" {
			t.Errorf("the search misses defect %s", d)
		} else {
			t.Logf("%s: %s", d, failure)
		}
	}
}
