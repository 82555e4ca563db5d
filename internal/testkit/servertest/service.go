package servertest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Node is the service.Service of one node.
type Node struct {
	c  *Cluster
	i  int
	id engine.NodeID

	mu         sync.Mutex
	clientAddr string
	unready    string
}

var _ service.Service = (*Node)(nil)

// SetClientAddr sets the client address that the node reports.
func (n *Node) SetClientAddr(addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.clientAddr = addr
}

// SetMachineState changes the machine state that the node reports; "" means running.
func (n *Node) SetMachineState(state string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unready = state
}

func (n *Node) addr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.clientAddr
}

// route returns an error if this node cannot serve a request that needs the group's leader. The
// reason is one of these: the group does not exist, the test has planned a fault, no node leads
// the group, or another node leads it and the request must not be forwarded.
func (n *Node) route(ctx context.Context, group string, noForward bool) error {
	if group != GroupName {
		return engine.ErrNoSuchGroup.Because("no group %q", group)
	}
	if err := n.c.fault(ctx); err != nil {
		return err
	}
	n.c.mu.Lock()
	leader := n.c.leader
	n.c.mu.Unlock()
	if leader == n.i {
		return nil
	}
	if leader < 0 {
		if noForward {
			return engine.ErrNotLeader
		}
		return engine.ErrNoQuorum
	}
	if !noForward {
		return nil
	}
	e := engine.ErrNotLeader.Because("node %d leads", leader)
	e.Leader, e.LeaderAddr = n.c.nodes[leader].id, n.c.nodes[leader].addr()
	return e
}

// Propose executes a command.
func (n *Node) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	if err := n.route(ctx, group, c.NoForward); err != nil {
		return service.Receipt{}, err
	}
	return n.c.execute(c)
}

// ProposeAsync executes commands and reports the results from another goroutine, like a real
// node.
func (n *Node) ProposeAsync(ctx context.Context, group string, cs []service.Command, done func(int, service.Receipt, error)) {
	go func() {
		for i, c := range cs {
			rec, err := n.Propose(ctx, group, c)
			done(i, rec, err)
		}
	}()
}

// Query executes a query.
func (n *Node) Query(ctx context.Context, group string, q service.ReadQuery) (service.Answer, error) {
	if err := n.route(ctx, group, q.NoForward && q.Consistency != service.Stale); err != nil {
		return service.Answer{}, err
	}
	c := n.c
	c.mu.Lock()
	history := c.history
	c.mu.Unlock()
	if q.After.Number > 0 {
		if q.After.History != (engine.UUID{}) && q.After.History != history {
			return service.Answer{}, engine.ErrOtherHistory
		}
		for c.Number() < q.After.Number {
			if reached, _ := n.WaitIndex(ctx, group, c.Number()); ctx.Err() != nil {
				return service.Answer{}, engine.ErrDeadline.Because("at %d, waiting for %d", reached, q.After.Number)
			}
		}
	}
	c.mu.Lock()
	number, machine := c.number, c.machine
	c.mu.Unlock()
	now := time.Now()
	v, err := machine.Query(ctx, fsm.Query{Data: q.Data, Index: number, Time: now.UnixNano()})
	if err != nil {
		return service.Answer{}, engine.ErrInvalid.Because("%s", err)
	}
	return service.Answer{Value: v, Token: service.Token{History: history, Number: number}, Time: now}, nil
}

// OpenSession registers a session.
func (n *Node) OpenSession(ctx context.Context, group string, id service.SessionID, _ service.SessionOptions) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if n.c.sessions[id] == nil {
		n.c.sessions[id] = &session{seen: map[uint64]service.Receipt{}}
	}
	return nil
}

// CloseSession removes a session.
func (n *Node) CloseSession(ctx context.Context, group string, id service.SessionID) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	delete(n.c.sessions, id)
	return nil
}

// Tail reads the log from the given command number on, then waits for new entries.
func (n *Node) Tail(ctx context.Context, group string, from uint64, each func(service.TailEntry) error) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	c := n.c
	if from == 0 {
		from = c.Number() + 1
	}
	for {
		c.mu.Lock()
		oldest, grown := c.oldest, c.grown
		var todo []service.TailEntry
		if from >= oldest && from <= c.number {
			todo = c.log[from-oldest:]
		}
		c.mu.Unlock()
		if from < oldest {
			e := engine.ErrCompacted.Because("the oldest kept is %d", oldest)
			e.Index = oldest
			return e
		}
		for _, e := range todo {
			if err := each(e); err != nil {
				return err
			}
			from = e.Number + 1
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WaitIndex waits until the latest command has a higher number than the given one.
func (n *Node) WaitIndex(ctx context.Context, group string, after uint64) (uint64, error) {
	if group != GroupName {
		return 0, engine.ErrNoSuchGroup.Because("no group %q", group)
	}
	c := n.c
	c.mu.Lock()
	c.watching++
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		c.watching--
		c.mu.Unlock()
	}()
	for {
		c.mu.Lock()
		number, grown := c.number, c.grown
		c.mu.Unlock()
		if number > after {
			return number, nil
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return number, nil
		}
	}
}

func (n *Node) info() service.GroupInfo {
	g := service.GroupInfo{ID: engine.UUID{0: 1}}
	g.Name, g.Engine, g.Machine, g.Replicas, g.Durability = GroupName, "raft", "builtin:kv", len(n.c.nodes), "disk"
	for _, m := range n.c.nodes {
		g.Placed = append(g.Placed, m.id)
	}
	return g
}

// Groups returns the only group.
func (n *Node) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	if err := n.c.fault(ctx); err != nil {
		return nil, err
	}
	return []service.GroupInfo{n.info()}, nil
}

// CommandBytes returns the default limit for the size of a command.
func (n *Node) CommandBytes(string) int { return service.Limits{}.WithDefaults().CommandBytes }

// GroupStatus returns the status of all replicas.
func (n *Node) GroupStatus(ctx context.Context, group string) (service.GroupStatus, error) {
	if err := n.route(ctx, group, false); err != nil {
		return service.GroupStatus{}, err
	}
	st := service.GroupStatus{GroupInfo: n.info(), Term: 3, Membership: engine.Membership{ID: 1, Committed: true}}
	for _, m := range n.c.nodes {
		st.Membership.Members = append(st.Membership.Members, engine.Member{ID: m.id})
		r, _ := m.LocalStatus(group)
		st.Replicas, st.Leader = append(st.Replicas, r), r.Leader
	}
	return st, nil
}

// LocalStatus returns the status of this node's replica.
func (n *Node) LocalStatus(group string) (service.ReplicaStatus, error) {
	if group != GroupName {
		return service.ReplicaStatus{}, engine.ErrNoSuchGroup.Because("no group %q here", group)
	}
	n.mu.Lock()
	state := n.unready
	n.mu.Unlock()
	state = cmp.Or(state, "running")
	c := n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r := service.ReplicaStatus{
		Node: n.id, Name: fmt.Sprintf("n%d", n.i+1), Reachable: true, Role: "follower", Suffrage: "voter",
		Number: c.number, History: c.history, SnapshotProgress: -1,
		Machine: service.MachineStatus{State: state, Name: c.kind, Version: "1"},
	}
	if c.leader >= 0 {
		r.Leader = c.nodes[c.leader].id
	}
	if c.leader == n.i {
		r.Role = "leader"
	}
	return r, nil
}

// Nodes lists all nodes.
func (n *Node) Nodes(context.Context) ([]service.NodeInfo, error) {
	var out []service.NodeInfo
	for _, m := range n.c.nodes {
		i := m.Self()
		i.Self = m == n
		out = append(out, i)
	}
	return out, nil
}

// Self describes this node.
func (n *Node) Self() service.NodeInfo {
	return service.NodeInfo{
		ID: n.id, Name: fmt.Sprintf("n%d", n.i+1), Status: "alive", ClientAddr: n.addr(), Version: "test",
		Groups: []string{GroupName}, Self: true, Cluster: engine.UUID{0: 9},
	}
}

// CreateGroup accepts every name except GroupName, but creates nothing.
func (n *Node) CreateGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error) {
	if err := n.c.fault(ctx); err != nil {
		return service.GroupInfo{}, err
	}
	if spec.Name == GroupName {
		return service.GroupInfo{}, engine.ErrGroupExists
	}
	return service.GroupInfo{GroupSpec: spec, ID: engine.UUID{0: 2}}, nil
}

// DestroyGroup checks the confirmation, but removes nothing.
func (n *Node) DestroyGroup(ctx context.Context, group, confirm string) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	if confirm != group {
		return engine.ErrInvalid.Because("confirm must be %q", group)
	}
	return nil
}

// ChangeMembership checks only that the node exists.
func (n *Node) ChangeMembership(ctx context.Context, group string, r service.ChangeRequest) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	return n.known(r.Node)
}

// Replace checks only that the new node exists.
func (n *Node) Replace(ctx context.Context, group, _, newNode string, _ bool) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	return n.known(newNode)
}

// Resolve always fails: this group is never halted.
func (n *Node) Resolve(ctx context.Context, group string, _ service.Resolution) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	return engine.ErrConflict.Because("group %q is not halted at any command", group)
}

// Upgrade reports success, but changes nothing.
func (n *Node) Upgrade(ctx context.Context, group, machine string) (service.UpgradeReport, error) {
	if err := n.route(ctx, group, false); err != nil {
		return service.UpgradeReport{}, err
	}
	return service.UpgradeReport{Machine: machine, Name: "kv", Version: "2", Number: 7, Untried: []engine.NodeID{"n3"}}, nil
}

// Transfer makes another node the leader.
func (n *Node) Transfer(ctx context.Context, group, to string) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	for _, m := range n.c.nodes {
		if m.Self().Name == to {
			n.c.Lead(m.i)
			return nil
		}
	}
	return n.known(to)
}

// Rebuild checks only that the node exists.
func (n *Node) Rebuild(ctx context.Context, group, node string) error {
	if err := n.route(ctx, group, false); err != nil {
		return err
	}
	return n.known(node)
}

func (n *Node) known(name string) error {
	for _, m := range n.c.nodes {
		if m.Self().Name == name {
			return nil
		}
	}
	return engine.ErrNoSuchNode.Because("no node %q", name)
}

func (n *Node) report(size int64) service.SnapshotReport {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return service.SnapshotReport{Number: n.c.number, History: n.c.history, MachineName: "kv", MachineVersion: "1", Bytes: size}
}

// TakeSnapshot only returns a report.
func (n *Node) TakeSnapshot(ctx context.Context, group string) (service.SnapshotReport, error) {
	if err := n.route(ctx, group, false); err != nil {
		return service.SnapshotReport{}, err
	}
	return n.report(0), nil
}

// Checksum hashes the machine's snapshot.
func (n *Node) Checksum(ctx context.Context, group string) (service.Checksum, error) {
	h := sha256.New()
	rep, err := n.Backup(ctx, group, h)
	return service.Checksum{Number: rep.Number, History: rep.History, SHA256: hex.EncodeToString(h.Sum(nil))}, err
}

// Backup writes the machine's snapshot.
func (n *Node) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if err := n.route(ctx, group, false); err != nil {
		return service.SnapshotReport{}, err
	}
	return n.BackupHere(ctx, group, w)
}

// BackupHere is Backup without the check for a leader.
func (n *Node) BackupHere(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if group != GroupName {
		return service.SnapshotReport{}, engine.ErrNoSuchGroup.Because("no group %q", group)
	}
	n.c.mu.Lock()
	s, err := n.c.machine.Snapshot(ctx)
	n.c.mu.Unlock()
	if err != nil {
		return service.SnapshotReport{}, engine.ErrInternal.Because("%s", err)
	}
	defer s.Release()
	size, err := s.WriteTo(w)
	if err != nil {
		return service.SnapshotReport{}, engine.ErrInternal.Because("%s", err)
	}
	return n.report(size), nil
}

// RestoreBackup restores a backup completely or not at all.
func (n *Node) RestoreBackup(ctx context.Context, group string, r io.Reader) (service.SnapshotReport, error) {
	if err := n.route(ctx, group, false); err != nil {
		return service.SnapshotReport{}, err
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return service.SnapshotReport{}, engine.ErrInvalid.Because("the backup is incomplete: %s", err)
	}
	c := n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	fresh, err := newMachine()
	if err != nil {
		return service.SnapshotReport{}, err
	}
	if err := fresh.Restore(ctx, fsm.SnapshotInfo{Name: "kv", Version: "1", Size: int64(len(b))}, bytes.NewReader(b)); err != nil {
		return service.SnapshotReport{}, engine.ErrInvalid.Because("the backup is damaged: %s", err)
	}
	c.machine = fresh
	c.history[0]++
	clear(c.sessions)
	return service.SnapshotReport{Number: c.number, History: c.history, MachineName: "kv", Bytes: int64(len(b))}, nil
}

// RestoreEmpty restores a backup into a group that has executed no command. For any other group
// it returns ErrConflict.
func (n *Node) RestoreEmpty(ctx context.Context, group string, r io.Reader) (service.SnapshotReport, error) {
	n.c.mu.Lock()
	number := n.c.number
	n.c.mu.Unlock()
	if number > 0 {
		return service.SnapshotReport{}, engine.ErrConflict
	}
	return n.RestoreBackup(ctx, group, r)
}
