package monitor

import (
	"cmp"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/prometheus/client_golang/prometheus"
)

// nodeMetrics describe this node's replicas, whether they run or not. For a group that
// this node leads, they also describe the other members. Everything is read when the
// metrics are collected. A replica's own metrics, which exist only while it runs, are in
// package replica.
type nodeMetrics struct {
	cfg      *Config
	problems *problemCache
	all      []*prometheus.Desc

	info, running, problem, hasLeader, changes, elections     series
	last, commit, first, snapshot                             series
	memberUp, memberLag, memberContact, memberStuck           series
	clock, diskFree, diskSize, logBytes, snapshotBytes, level series
	survives, voters, votersWanted, groupProblem              series
	memberCondition, memberCatchUp, diskSync, diskHangs       series
	left, reserve, era, switching, copied                     series
	narrowLink, onProbation, gossipBlocked                    series
	survivesZones, standbyLag, split, clusterProblem          series
	sharedWrites, sharedSyncs, checkpoints, sharedFailing     series
}

type series struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

func newNodeMetrics(c *Config, problems *problemCache) *nodeMetrics {
	var all []*prometheus.Desc
	gauge := func(name, help string, labels ...string) series {
		all = append(all, prometheus.NewDesc("diarchy_"+name, help, labels, nil))
		return series{all[len(all)-1], prometheus.GaugeValue}
	}
	counter := func(name, help string, labels ...string) series {
		return series{gauge(name, help, labels...).desc, prometheus.CounterValue}
	}
	m := &nodeMetrics{
		cfg: c, problems: problems,

		info:      gauge("replica_info", "Always 1; the labels describe the group that this node has a replica of.", "group", "engine", "machine"),
		era:       gauge("group_era", "How often the group has switched its engine, as far as this node's replica has come.", "group"),
		switching: gauge("group_switching", "1 while this node's replica knows of a switch of engines that is under way.", "group"),
		running:   gauge("replica_running", "1 while this node's replica runs, 0 while it is stopped.", "group"),
		problem:   gauge("replica_problem", "1 while this node's replica reports a problem; 'diarchy group status' describes it.", "group"),
		hasLeader: gauge("group_has_leader", "1 while this node's replica knows a leader.", "group"),
		changes:   counter("leader_changes_total", "Changes of leader that this node's replica has seen.", "group"),
		elections: counter("elections_won_total", "How often this node's replica has become the leader without a handover.", "group"),

		last:          gauge("log_last_position", "Position of the newest entry stored on this replica.", "group"),
		commit:        gauge("log_commit_position", "Position of the newest entry known to be committed.", "group"),
		first:         gauge("log_first_position", "Position of the oldest entry kept.", "group"),
		snapshot:      gauge("snapshot_position", "Position of the newest durable snapshot.", "group"),
		logBytes:      gauge("log_size_bytes", "Size of the replica's files without its snapshots.", "group"),
		snapshotBytes: gauge("snapshot_size_bytes", "Size of the replica's snapshots.", "group"),

		memberUp:      gauge("member_up", "On the leader: 1 while another member's replica runs and answers.", "group", "member"),
		memberLag:     gauge("member_lag_entries", "On the leader: how many entries another member has not stored yet.", "group", "member"),
		memberStuck:   gauge("member_stuck", "On the leader: 1 while another member answers, but is behind and does not get closer.", "group", "member"),
		memberContact: gauge("member_contact_timestamp_seconds", "On the leader: when another member last answered.", "group", "member"),

		survives:        gauge("group_survives_losses", "On the leader: how many more voters the group can lose.", "group"),
		survivesZones:   gauge("group_survives_zone_losses", "On the leader, if nodes have zones: how many zones the group can lose.", "group"),
		standbyLag:      gauge("standby_lag_seconds", "On the leader: for how long the standby has lacked a committed entry.", "group"),
		voters:          gauge("group_voters", "On the leader: how many voters the group has.", "group"),
		votersWanted:    gauge("group_voters_wanted", "On the leader: how many voters the group should have at least.", "group"),
		groupProblem:    gauge("group_problem", "On the leader: 1 for each kind of problem that the group has.", "group", "problem", "severity"),
		memberCondition: gauge("member_condition", "On the leader: 1 for the condition of each member.", "group", "member", "condition"),
		memberCatchUp:   gauge("member_catch_up_seconds", "On the leader: how long a member takes to catch up.", "group", "member"),
		diskSync:        gauge("disk_sync_seconds", "Least time that the latest small writes to the data directory took until they were durable."),
		diskHangs:       gauge("disk_hangs", "1 while a small write to the data directory does not return."),

		clock:    gauge("clock_ahead_seconds", "How far another node's clock is ahead of this node's, as measured by leaders.", "node"),
		diskFree: gauge("disk_free_bytes", "Free space on the disk of the data directory."),
		diskSize: gauge("disk_size_bytes", "Size of the disk of the data directory."),
		left:     gauge("room_bytes", "How much more memory or disk the node's groups may use; below 0 the node is short of it.", "resource"),
		reserve:  gauge("room_reserve_bytes", "How much memory or disk the node keeps in reserve.", "resource"),
		copied:   gauge("copy_conflict", "1 while the node counts as an old copy of itself, has lately met one, or cannot store the marks that tell them apart."),
		split:    gauge("cluster_split", "1 while former nodes, a silent standby, or nodes with the same gossip settings run a second cluster."),
		level:    gauge("feature_level", "The cluster's feature level, as this node knows it."),

		sharedWrites:  counter("shared_log_writes_total", "Writes of replicas that the node's shared log has made durable."),
		sharedSyncs:   counter("shared_log_syncs_total", "Syncs of the shared log for those writes."),
		checkpoints:   counter("shared_log_checkpoints_total", "How often the shared log has had its writes stored in the replicas' own logs."),
		sharedFailing: gauge("shared_log_failing", "1 while a failure keeps the shared log from taking writes, or from being emptied."),

		narrowLink:    gauge("link_narrow", "1 while this node finds that its link to another is narrow.", "node"),
		onProbation:   gauge("probation_seconds", "How much longer a node is on probation, as far as this node knows.", "node"),
		gossipBlocked: gauge("gossip_blocked", "1 while gossip counts a node as failed although this node's leaders hear from it.", "node"),

		clusterProblem: gauge("cluster_problem", "On the leader of system, or its replicas without one: 1 for each kind of problem in 'diarchy status'.", "problem", "severity"),
	}
	m.all = all
	return m
}

// Describe implements prometheus.Collector.
func (m *nodeMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range m.all {
		out <- desc
	}
}

// Collect implements prometheus.Collector.
func (m *nodeMetrics) Collect(out chan<- prometheus.Metric) {
	send := func(s series, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(s.desc, s.kind, value, labels...)
	}
	use := m.cfg.Room.Use()
	if use.Known {
		send(m.diskFree, float64(use.Free))
		send(m.diskSize, float64(use.Size))
	}
	for _, r := range m.cfg.Room.Measured() {
		send(m.left, float64(r.Left()), string(r.Resource))
		send(m.reserve, float64(r.Reserve), string(r.Resource))
	}
	v, disk := m.cfg.Views.Get(), m.cfg.Room.DiskStatus()
	send(m.diskSync, disk.Sync.Seconds())
	send(m.diskHangs, oneIf(disk.Hangs > 0))
	send(m.copied, oneIf(m.cfg.Lineage.Status() != nil))
	send(m.split, oneIf(len(m.cfg.RollCall.Rivals()) > 0 || m.cfg.Survey.Published.TakenOver.Load() || len(m.cfg.Survey.SecondCluster()) > 0))
	send(m.level, float64(v.State.FeatureLevel()))
	for id, ahead := range m.cfg.Others.Heard.Clocks() {
		send(m.clock, ahead.Seconds(), v.NodeName(id))
	}
	m.collectSharedLog(send)
	m.collectNetwork(send)
	for _, p := range m.problems.scrape() {
		send(m.clusterProblem, 1, p.Name, string(p.Severity))
	}
	table := m.cfg.Replicas.All()
	for id, r := range table.ByID {
		info := r.Info()
		if table.ByName[info.Name] != r {
			continue // two series with the same labels would make the whole page of metrics fail
		}
		era, runs := info.Era.Number, info.Engine
		if g, w := r.Live(), info.Switch; g != nil && w != nil && g.Eras().Now.ID == w.To.ID {
			era, runs = w.To.Number, w.Settings.Engine
		}
		send(m.info, 1, info.Name, runs, strings.ToValidUTF8(info.Machine, "?"))
		send(m.era, float64(era), info.Name)
		send(m.switching, oneIf(info.Switch != nil), info.Name)
		if b, ok := use.Replicas[id]; ok {
			send(m.logBytes, float64(b.Log), info.Name)
			send(m.snapshotBytes, float64(b.Snapshots), info.Name)
		}
		m.collectReplica(r, info.Name, send)
	}
}

func (m *nodeMetrics) collectReplica(r *supervisor.Replica, group string, send func(series, float64, ...string)) {
	g := r.Live()
	if g == nil {
		send(m.running, 0, group)
		send(m.problem, oneIf(r.Failure() != nil), group)
		send(m.hasLeader, 0, group)
		return
	}
	es, s := g.EngineStatus(), g.Status()
	send(m.running, oneIf(es.Err == nil), group)
	send(m.problem, oneIf(s.Err != "" || s.Warning != ""), group)
	send(m.hasLeader, oneIf(es.Err == nil && es.Leader != ""), group)
	send(m.changes, float64(g.LeaderChanges()), group)
	send(m.elections, float64(g.ElectionsWon()), group)
	send(m.last, float64(es.Last), group)
	send(m.commit, float64(es.Commit), group)
	send(m.first, float64(es.First), group)
	send(m.snapshot, float64(es.Snapshot), group)
	if es.Role == engine.RoleLeader {
		m.collectHealth(r, es.Peers, send)
	}
}

// collectHealth describes a group that this node leads.
func (m *nodeMetrics) collectHealth(r *supervisor.Replica, peers []engine.PeerProgress, send func(series, float64, ...string)) {
	v, info := m.cfg.Views.Get(), r.Info()
	group := info.Name
	gs := health.Group(v.State, cmp.Or(v.ByID[r.GroupID], &catalogue.Group{GroupInfo: info}), r.KnownReports(), m.cfg.Gossip.Roster(v).Unseen()...)
	send(m.survives, float64(gs.Health.Survives), group)
	if health.HasZones(v.State) {
		send(m.survivesZones, float64(gs.Health.SurvivesZones), group)
	}
	if h := gs.Health.Standby; h != nil && h.Lag >= 0 {
		send(m.standbyLag, h.Lag.Seconds(), group)
	}
	send(m.voters, float64(gs.Health.Voters), group)
	send(m.votersWanted, float64(gs.Health.Wanted), group)
	seen := map[string]bool{}
	for _, p := range gs.Health.Problems {
		for _, s := range append([]service.Symptom{{Name: p.Name, Severity: p.Severity}}, p.Covers...) {
			if !seen[s.Name] {
				seen[s.Name] = true
				send(m.groupProblem, 1, group, s.Name, string(s.Severity))
			}
		}
	}
	for _, member := range gs.Membership.Members {
		s, name := health.Of(&gs, member.ID), v.NodeName(member.ID)
		send(m.memberCondition, 1, group, name, string(s.Condition))
		if member.ID == m.cfg.ID {
			continue
		}
		send(m.memberUp, oneIf(s.Reachable && s.Err == ""), group, name)
		send(m.memberStuck, oneIf(r.StuckFollowers()[member.ID] != ""), group, name)
		send(m.memberCatchUp, s.CatchUp.Seconds(), group, name)
		if s.Lag >= 0 {
			send(m.memberLag, float64(s.Lag), group, name)
		}
	}
	for _, p := range peers {
		if !p.Contact.IsZero() {
			send(m.memberContact, float64(p.Contact.UnixNano())/1e9, group, v.NodeName(p.Node))
		}
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// RegisterMetrics registers the node's metrics and returns the function that unregisters them. Each node needs a
// registerer of its own, or one with a distinct label. It may be nil.
func (m *Monitor) RegisterMetrics(r prometheus.Registerer) (unregister func()) {
	if r == nil {
		return func() {}
	}
	metrics := newNodeMetrics(m.cfg, m.problems)
	if err := r.Register(metrics); err != nil {
		m.cfg.Log.Warn("this node has no metrics of its own: another node uses the same registerer", "err", err)
		return func() {}
	}
	return func() { r.Unregister(metrics) }
}

func (m *nodeMetrics) collectSharedLog(send func(series, float64, ...string)) {
	s := m.cfg.SharedLog.Stats()
	send(m.sharedWrites, float64(s.Writes))
	send(m.sharedSyncs, float64(s.Syncs))
	send(m.checkpoints, float64(s.Checkpoints))
	send(m.sharedFailing, oneIf(s.Err != nil))
}

// collectNetwork describes this node's links, and what it knows of the other nodes' outages.
func (m *nodeMetrics) collectNetwork(send func(series, float64, ...string)) {
	narrow, names := m.cfg.Links.Narrow(), map[string]bool{}
	for id, n := range m.cfg.Views.Get().Nodes {
		if n.Former != "" || names[n.Name] { // two series with the same labels would make the whole page of metrics fail
			continue
		}
		names[n.Name] = true
		send(m.onProbation, m.cfg.Probation.Left(id).Seconds(), n.Name)
		if id != m.cfg.ID {
			send(m.narrowLink, oneIf(narrow != nil && narrow.To[id] > 0), n.Name)
			send(m.gossipBlocked, oneIf(m.cfg.Gossip.Gone(id) && m.cfg.Probation.Hears(id)), n.Name)
		}
	}
}
