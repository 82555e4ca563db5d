// Package topology calculates the latencies that the distances between sites allow a group, whatever its engine.
// It measures nothing, and leaves out disks and CPU. All times are in microseconds.
package topology

import (
	"cmp"
	"math"
	"slices"
)

// Topology says where a group's replicas and clients are. Its methods do not modify it.
type Topology struct {
	// Voters and Learners have the site of each replica that works. Those of one site follow each other.
	Voters, Learners []string
	Clients          []Clients
	// RTT returns the round trip between two sites, or within one.
	RTT func(a, b string) float64

	down int // the number of further voters, which answer nothing
}

// Clients are those of one site. The shares of all sites add up to 1.
type Clients struct {
	Site  string
	Share float64
}

// Mix is the share of the operations that are reads, and their consistency. An empty Level is linearizable.
type Mix struct {
	Reads float64
	Level string
}

// Places returns the sites in which the leader can be.
func (t Topology) Places() []string { return slices.Compact(slices.Clone(t.Voters)) }

// HasReplica reports whether a site has a voter or a learner.
func (t Topology) HasReplica(site string) bool {
	return slices.Contains(t.Voters, site) || slices.Contains(t.Learners, site)
}

func (t Topology) majority() int { return (len(t.Voters)+t.down)/2 + 1 }

// readQuorum is the number of voters without one of which no majority can have chosen another leader.
func (t Topology) readQuorum() int { return (len(t.Voters) + t.down + 1) / 2 }

// reach returns the time in which a site can exchange a message with so many of the nodes at once. It is infinite if
// there are too few.
func (t Topology) reach(from string, nodes []string, count int) float64 {
	if count > len(nodes) {
		return math.Inf(1)
	}
	trips := []float64{0}
	for _, site := range nodes {
		trips = append(trips, t.RTT(from, site))
	}
	slices.Sort(trips)
	return trips[count]
}

// withoutOne returns the nodes without one of those in a site.
func withoutOne(nodes []string, site string) []string {
	i := slices.Index(nodes, site)
	if i < 0 {
		return nodes
	}
	return slices.Concat(nodes[:i], nodes[i+1:])
}

// leaderReach returns the time in which a leader hears from so many voters. It is one of them itself.
func (t Topology) leaderReach(leader string, count int) float64 {
	return t.reach(leader, withoutOne(t.Voters, leader), count-1)
}

// Commit returns the leader's round trip to its nearest majority.
func (t Topology) Commit(leader string) float64 { return t.leaderReach(leader, t.majority()) }

// Write returns the least time of a write: the client asks the leader, and the leader its nearest majority.
func (t Topology) Write(leader, client string) float64 {
	return t.RTT(client, leader) + t.Commit(leader)
}

// Read returns the least time of a read. A linearizable one must hear from the leader and from a read quorum. Either
// the leader asks that quorum, or the client's site asks it and the leader at once.
func (t Topology) Read(leader, client, level string) float64 {
	forwarded := t.ForwardedRead(leader, client, level)
	switch level {
	case "leader":
		return forwarded
	case "stale":
		return t.reach(client, slices.Concat(t.Voters, t.Learners), 1)
	}
	others := t.reach(client, withoutOne(t.Voters, leader), t.readQuorum()-1)
	return min(forwarded, max(t.RTT(client, leader), others))
}

// ForwardedRead returns the time of a read that the leader serves.
func (t Topology) ForwardedRead(leader, client, level string) float64 {
	if level == "leader" || level == "stale" {
		return t.RTT(client, leader)
	}
	return t.RTT(client, leader) + t.leaderReach(leader, t.readQuorum())
}

// Mean returns the time of an operation, on average over the clients. Unlike Read, it takes into account that clients
// without a replica in their site read at the leader.
func (t Topology) Mean(leader string, m Mix) (us float64) {
	for _, c := range t.Clients {
		read := t.ForwardedRead
		if t.HasReplica(c.Site) {
			read = t.Read
		}
		if m.Reads > 0 {
			us += c.Share * m.Reads * read(leader, c.Site, m.Level)
		}
		if m.Reads < 1 {
			us += c.Share * (1 - m.Reads) * t.Write(leader, c.Site)
		}
	}
	return us
}

// Best returns the place of the leader with the lowest Mean, and that mean. There must be a voter.
func (t Topology) Best(m Mix) (leader string, us float64) {
	leader = slices.MinFunc(t.Places(), func(a, b string) int { return cmp.Compare(t.Mean(a, m), t.Mean(b, m)) })
	return leader, t.Mean(leader, m)
}

// Without returns what is left when a site is down. Its clients are down too. If it had all of them, they move to the
// first site that has a voter.
func (t Topology) Without(site string) Topology {
	isLost := func(s string) bool { return s == site }
	out := Topology{Voters: slices.DeleteFunc(slices.Clone(t.Voters), isLost), Learners: slices.DeleteFunc(slices.Clone(t.Learners), isLost), RTT: t.RTT}
	out.down = t.down + len(t.Voters) - len(out.Voters)
	left := 0.0
	for _, c := range t.Clients {
		if c.Site != site {
			out.Clients, left = append(out.Clients, c), left+c.Share
		}
	}
	for i := range out.Clients {
		out.Clients[i].Share /= left
	}
	if len(out.Clients) == 0 && len(out.Voters) > 0 {
		out.Clients = []Clients{{out.Voters[0], 1}}
	}
	return out
}

// NearestFollower returns the site of the follower that the leader would miss most. There must be two voters.
func (t Topology) NearestFollower(leader string) string {
	return slices.MinFunc(withoutOne(t.Voters, leader), func(a, b string) int { return cmp.Compare(t.RTT(leader, a), t.RTT(leader, b)) })
}

// WithoutVoter returns what is left when one voter of a site is down, or too slow to be waited for.
func (t Topology) WithoutVoter(site string) Topology {
	t.Voters, t.down = withoutOne(t.Voters, site), t.down+1
	return t
}

// Spreads returns all ways to put so many voters into the present Places. Earlier places are filled first.
func (t Topology) Spreads(voters int) (out []Topology) {
	var fill func(chosen, places []string)
	fill = func(chosen, places []string) {
		if len(chosen) == voters {
			out = append(out, Topology{Voters: chosen, Learners: t.Learners, Clients: t.Clients, RTT: t.RTT})
			return
		}
		for i, site := range places {
			fill(append(slices.Clip(chosen), site), places[i:])
		}
	}
	fill(nil, t.Places())
	return out
}
