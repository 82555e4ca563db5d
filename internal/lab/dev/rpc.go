package dev

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// RPC returns a client that sends all requests to this node, and never to another node.
func (n *Node) RPC() pb.DiarchyClient {
	n.rpcOnce.Do(func() { n.rpc, n.http = dial(n.ClientAddr(), n.cluster.c.TLS) })
	return n.rpc
}

// Get requests a path, such as /metrics, from the node's client port.
func (n *Node) Get(ctx context.Context, path string) (*http.Response, error) {
	client, base := http.DefaultClient, "http://"
	if n.cluster.c.TLS != nil {
		n.RPC() // makes the transport
		client, base = &http.Client{Transport: n.http}, "https://"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, base+n.ClientAddr()+path, nil)
	if err != nil {
		return nil, err
	}
	return client.Do(req)
}

// Dial returns a client for the node at an address, and the transport that holds its
// connections.
func Dial(addr string) (pb.DiarchyClient, *http.Transport) { return dial(addr, nil) }

func dial(addr string, secure *tls.Config) (pb.DiarchyClient, *http.Transport) {
	p, base := new(http.Protocols), "http://"
	p.SetUnencryptedHTTP2(secure == nil)
	if secure != nil {
		p.SetHTTP2(true)
		base = "https://"
	}
	transport := &http.Transport{Protocols: p, TLSClientConfig: secure.Clone()}
	return pb.NewDiarchyClient(&http.Client{Transport: transport}, base+addr, connect.WithGRPC()), transport
}

// Status returns a group's status from any running node.
func (cl *Cluster) Status(ctx context.Context, group string) (*pb.GroupStatusResponse, error) {
	err := fmt.Errorf("no node is running")
	for _, n := range cl.Nodes {
		if n.Ended() {
			continue
		}
		var s *pb.GroupStatusResponse
		if s, err = n.status(ctx, group); err == nil {
			return s, nil
		}
	}
	return nil, err
}

func (n *Node) status(ctx context.Context, group string) (*pb.GroupStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return n.RPC().GroupStatus(ctx, &pb.GroupStatusRequest{Group: group})
}

// AwaitGroup polls a group's status until the group has a leader and the given function returns
// nil. The function's error says what is still missing.
func (cl *Cluster) AwaitGroup(ctx context.Context, group string, ok func(*pb.GroupStatusResponse) error) (*pb.GroupStatusResponse, error) {
	var missing error
	for {
		s, err := cl.Status(ctx, group)
		if err == nil && s.GetLeader() == "" {
			err = fmt.Errorf("group %s has no leader", group)
		}
		if err == nil {
			err = ok(s)
		}
		if err == nil {
			return s, nil
		}
		if missing == nil || ctx.Err() == nil { // after the deadline, err is only about the request: keep the earlier reason
			missing = err
		}
		if !notify.Sleep(ctx, 50*time.Millisecond) {
			return nil, missing
		}
	}
}

// AllRunning returns a condition for AwaitGroup: the group can rely on all replicas, and each has
// applied all entries up to its commit index.
func AllRunning(replicas int) func(*pb.GroupStatusResponse) error {
	return func(s *pb.GroupStatusResponse) error {
		group, running := s.GetInfo().GetSpec().GetName(), 0
		for _, r := range s.GetReplicas() {
			switch {
			case !r.GetReachable():
				return fmt.Errorf("the replica of group %s on %s is not reachable", group, r.GetName())
			case r.GetMachine().GetState() != "running":
				return fmt.Errorf("the machine of group %s on %s is %s: %s", group, r.GetName(), r.GetMachine().GetState(), r.GetMachine().GetError())
			case !slices.Contains([]string{"fit", "capturing", "disk slow", "machine slow"}, r.GetCondition()):
				return fmt.Errorf("the replica of group %s on %s does not work: %s", group, r.GetName(), r.GetCondition())
			case r.GetApplied() < r.GetCommit() || r.GetLeader() != s.GetLeader():
				return fmt.Errorf("the replica of group %s on %s is still behind", group, r.GetName())
			}
			running++
		}
		if running != replicas {
			return fmt.Errorf("group %s has %d replicas of %d", group, running, replicas)
		}
		return nil
	}
}

// Leader returns the node that is the leader according to a status.
func (cl *Cluster) Leader(s *pb.GroupStatusResponse) (*Node, error) {
	for _, r := range s.GetReplicas() {
		if r.GetNode() != s.GetLeader() {
			continue
		}
		for _, n := range cl.Nodes {
			if n.Name == r.GetName() {
				return n, nil
			}
		}
	}
	return nil, fmt.Errorf("the leader %s is not one of these nodes", s.GetLeader())
}

// PluginPID returns the id of the process in which the node runs a plugin for a group.
func (n *Node) PluginPID(ctx context.Context, plugin, group string) (int, error) {
	a, err := n.RPC().PluginInfo(ctx, &pb.PluginInfoRequest{Name: plugin})
	if err != nil {
		return 0, err
	}
	for _, p := range a.GetPlugin().GetProcesses() {
		if p.GetGroup() == group {
			return int(p.GetPid()), nil
		}
	}
	return 0, fmt.Errorf("plugin %s has no process for group %s on node %s", plugin, group, n.Name)
}

// Compare hashes the state of every replica at the same command number, and returns an
// error if the hashes differ.
func (cl *Cluster) Compare(ctx context.Context, group string) (number uint64, sum string, err error) {
	return compareNodes(ctx, cl.Nodes, group)
}

var errDiffer = errors.New(mark.Unsafe + "the replicas differ")

func compareNodes(ctx context.Context, nodes []*Node, group string) (number uint64, sum string, err error) {
	for {
		sums, err := checksums(ctx, nodes, group)
		if err != nil {
			return 0, "", err
		}
		first, same := sums[0], true
		for i, s := range sums {
			switch {
			case s.GetNumber() != first.GetNumber():
				same = false
			case s.GetSha256() != first.GetSha256():
				return 0, "", fmt.Errorf("%w at command %d: %s has %.16s…, %s has %.16s…", errDiffer, s.GetNumber(),
					nodes[0].Name, first.GetSha256(), nodes[i].Name, s.GetSha256())
			}
		}
		if same {
			return first.GetNumber(), first.GetSha256(), nil
		}
		if !notify.Sleep(ctx, 50*time.Millisecond) {
			return 0, "", fmt.Errorf("the replicas did not reach the same command number: %w", ctx.Err())
		}
	}
}

// divergence returns an error only if it finds that running replicas differ.
func (cl *Cluster) divergence(ctx context.Context, group string) error {
	if running := slices.DeleteFunc(slices.Clone(cl.Nodes), (*Node).Ended); len(running) > 1 {
		ctx, cancel := context.WithTimeout(ctx, stepWithin)
		defer cancel()
		if _, _, err := compareNodes(ctx, running, group); errors.Is(err, errDiffer) {
			return err
		}
	}
	s, _ := cl.Status(ctx, group) // a replica that the group has found out refuses to hash its state
	for _, r := range s.GetReplicas() {
		if m := r.GetMachine(); m.GetState() == "quarantined" {
			return fmt.Errorf("%w: %s is quarantined: %s", errDiffer, r.GetName(), m.GetError())
		}
	}
	return nil
}

func checksums(ctx context.Context, nodes []*Node, group string) ([]*pb.ChecksumResponse, error) {
	var out []*pb.ChecksumResponse
	for _, n := range nodes {
		s, err := n.RPC().Checksum(ctx, &pb.ChecksumRequest{Group: group})
		if err != nil {
			return nil, fmt.Errorf("hash the replica on %s: %w", n.Name, err)
		}
		out = append(out, s)
	}
	return out, nil
}
