package compare

import (
	"cmp"
	"slices"

	"github.com/diarchy/diarchy/internal/node/health"
)

// This file has what follows from a layout alone, whatever the engine: the least latencies, and the losses that stop the group.

// reachUS returns the time in which a site can exchange a message with so many of the nodes at once.
func (l *Layout) reachUS(from string, nodes []string, count int) float64 {
	if count == 0 {
		return 0
	}
	var trips []float64
	for _, site := range nodes {
		trips = append(trips, l.RTTus(from, site))
	}
	slices.Sort(trips)
	return trips[count-1]
}

// leaderReachUS returns the time in which a leader hears from so many voters. It is one of them itself.
func (l *Layout) leaderReachUS(leader string, count int) float64 {
	others := l.voters()
	i := slices.Index(others, leader)
	return l.reachUS(leader, slices.Delete(others, i, i+1), count-1)
}

// leastWriteUS returns the network's part of a write: the client asks the leader, and the leader its nearest majority.
func (l *Layout) leastWriteUS(leader, client string) float64 {
	return l.RTTus(client, leader) + l.leaderReachUS(leader, len(l.voters())/2+1)
}

// leastReadUS returns the network's part of a read.
//
// A linearizable read must hear from the leader, and from enough voters that no majority can have chosen another leader
// without one of them. Either the leader asks those, or the client's site asks them and the leader at once.
func (l *Layout) leastReadUS(leader, client, level string) float64 {
	toLeader := l.RTTus(client, leader)
	switch level {
	case "leader":
		return toLeader
	case "stale":
		return l.reachUS(client, l.nodes(), 1)
	}
	voters := l.voters()
	enough := len(voters) - len(voters)/2
	return min(toLeader+l.leaderReachUS(leader, enough), max(toLeader, l.reachUS(client, voters, enough)))
}

// longestWriteUS returns the greatest leastWriteUS.
func (l *Layout) longestWriteUS() (longest float64) {
	for _, leader := range l.places() {
		for _, client := range l.Sites {
			longest = max(longest, l.leastWriteUS(leader, client.Name))
		}
	}
	return longest
}

// home returns the place of the leader that allows the fastest writes, on average over the clients' sites. Loads and
// faults that are not about the layout have their leader and their clients there.
func (l *Layout) home() string {
	sum := func(leader string) (us float64) {
		for _, client := range l.clientSites() {
			us += l.leastWriteUS(leader, client)
		}
		return us
	}
	return slices.MinFunc(l.places(), func(a, b string) int { return cmp.Compare(sum(a), sum(b)) })
}

// Loss says what the loss of a site does to the group.
type Loss struct {
	Site string
	// Remedy is "" if the group goes on by itself. Otherwise it has no quorum, and Remedy says what a person must do.
	Remedy string
}

// Losses returns a Loss for each site that has nodes.
func (l *Layout) Losses() (out []Loss) {
	spread := health.Spread{}
	for _, site := range l.voters() {
		spread[site]++
	}
	needed := health.Survives(len(l.voters()), spread).Needs
	for _, site := range l.names(func(s Site) bool { return s.Nodes > 0 }) {
		loss := Loss{Site: site}
		switch {
		case !slices.Contains(needed, site):
		case len(spread) == 1 && len(l.standby()) > 0:
			loss.Remedy = "run 'diarchy standby take-over', which may lose the last writes"
		case len(spread) == 1:
			loss.Remedy = "restore a backup"
		default: // a take-over is refused while a voter of the active side answers
			loss.Remedy = "run 'diarchy group recover', which may lose the last writes"
		}
		out = append(out, loss)
	}
	return out
}

// survivor returns the site from which the loss of another is watched: the first that has clients, or else the first.
func (l *Layout) survivor(lost string) string {
	all := append(l.clientSites(), l.places()...)
	return all[slices.IndexFunc(all, func(site string) bool { return site != lost })]
}
