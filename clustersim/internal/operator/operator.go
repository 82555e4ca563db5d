// Package operator is the person who runs a simulated cluster. The operator does what the
// manual describes, several things at once, and believes what the cluster says.
//
// Read this file first, then tasks.go and mend.go. The other files have the tasks, and the checks that go
// with them.
package operator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/sinks"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm/kv"
)

// Operator is the operator of one run.
type Operator struct {
	w    *world.World
	crew func() *sinks.Crew // of the clients' groups

	cameBack   time.Time  // when Mend has last found all well
	restarting sync.Mutex // the manual restarts one node at a time

	quotas       sync.Mutex // one quota is changed at a time
	quotaChanged []string   // the groups for which that was tried; the mutex "quotas" guards it

	mu         sync.Mutex
	unfinished []command
	added      int                   // spare computers
	departed   []engine.NodeID       // drained, and started again
	lost       *world.Computer       // switched off for good, with its disk intact
	asked      map[[2]string]int     // by group and engine, the switches that were not refused
	disaster   func(context.Context) // strikes when the cluster has come back
	moves
}

// New returns an operator. The world is nil if only the names of the kinds are needed.
func New(w *world.World) *Operator {
	return &Operator{
		w: w, crew: sync.OnceValue(func() *sinks.Crew { return sinks.NewCrew(w) }), asked: map[[2]string]int{},
		moves: moves{given: map[vote]time.Time{}, open: map[*command]bool{}, moving: map[string]bool{}, drained: map[string]bool{}},
	}
}

// A command is one call of the program diarchy.
type command struct {
	line string // the arguments
	do   func(context.Context, *client.Client) error
}

func commandf(do func(context.Context, *client.Client) error, format string, args ...any) command {
	return command{fmt.Sprintf(format, args...), do}
}

// run runs a command with a client of its own, and writes the result into the timeline.
func (o *Operator) run(ctx context.Context, r *rand.Rand, c command) error {
	cl := o.client(r)
	defer cl.Close()
	o.w.Say("operator", "diarchy %s", c.line)
	err := c.do(ctx, cl)
	if err != nil {
		o.w.Say("operator", "diarchy %s: %v (%s; happened: %s)", c.line, err, client.CodeOf(err), client.HappenedOf(err))
	} else {
		o.w.Say("operator", "diarchy %s: done", c.line)
	}
	return err
}

// finish runs a command that may be repeated. Unless it succeeds or is refused, Mend repeats it.
func (o *Operator) finish(ctx context.Context, r *rand.Rand, c command) error {
	err := o.run(ctx, r, c)
	if err != nil && !refused(err) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.unfinished = append(o.unfinished, c)
	}
	return err
}

// refused reports whether the cluster has said no, so that waiting would not help.
func refused(err error) bool {
	return slices.Contains([]string{
		pb.CodeInvalid, pb.CodeConflict, pb.CodeGroupExists, pb.CodeNoSuchGroup, pb.CodeNoSuchNode, pb.CodeUnsupported,
		pb.CodeDenied, pb.CodeMembershipChanged, pb.CodeWouldLoseQuorum, pb.CodeNotUpgraded,
	}, client.CodeOf(err))
}

// client returns a client that knows the cluster's nodes, and begins with any of them. The
// caller closes it.
func (o *Operator) client(r *rand.Rand) *client.Client {
	nodes := o.nodes()
	if len(nodes) == 0 {
		nodes = slices.Clone(o.w.Computers)
	}
	r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return o.clientOf(nodes...)
}

func (o *Operator) clientOf(nodes ...*world.Computer) *client.Client {
	return o.w.NewClient("operator", client.Config{}, nodes...)
}

// nodes returns the computers on which the operator wants an agent to run.
func (o *Operator) nodes() []*world.Computer {
	return slices.DeleteFunc(slices.Clone(o.w.Computers), func(c *world.Computer) bool { return !c.Enabled() })
}

// lookFor limits a question to the cluster. A node waits 2 s for another that does not answer.
const lookFor = 7 * time.Second

// groups is 'diarchy group list'. It includes the system group.
func groups(ctx context.Context, cl *client.Client) ([]*pb.GroupInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	return cl.Groups(ctx)
}

// status is 'diarchy group status'.
func status(ctx context.Context, cl *client.Client, group string) (*pb.GroupStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, lookFor)
	defer cancel()
	return cl.Group(group).Status(ctx)
}

// statuses returns the status of every group.
func statuses(ctx context.Context, cl *client.Client) ([]*pb.GroupStatusResponse, error) {
	infos, err := groups(ctx, cl)
	if err != nil {
		return nil, err
	}
	all, errs := make([]*pb.GroupStatusResponse, len(infos)), make([]error, len(infos))
	var asking sync.WaitGroup
	for i, g := range infos {
		asking.Go(func() { all[i], errs[i] = status(ctx, cl, g.GetSpec().GetName()) })
	}
	asking.Wait()
	return all, errors.Join(errs...)
}

// anyGroup returns the status of one of the groups, or nil if the cluster does not answer.
func (o *Operator) anyGroup(ctx context.Context, r *rand.Rand) *pb.GroupStatusResponse {
	cl := o.client(r)
	defer cl.Close()
	infos, _ := groups(ctx, cl)
	if len(infos) == 0 {
		return nil
	}
	s, _ := status(ctx, cl, plan.OneOf(r, infos...).GetSpec().GetName())
	o.checkVoters(s)
	return s
}

func nameOf(s *pb.GroupStatusResponse) string { return s.GetInfo().GetSpec().GetName() }

// leaderOf returns the replica that says that it leads, or nil.
func leaderOf(s *pb.GroupStatusResponse) *pb.ReplicaStatus {
	for _, r := range s.GetReplicas() {
		if r.GetNode() == s.GetLeader() && r.GetRole() == "leader" {
			return r
		}
	}
	return nil
}

// voters returns the replicas that vote.
func voters(s *pb.GroupStatusResponse) []*pb.ReplicaStatus {
	return slices.DeleteFunc(slices.Clone(s.GetReplicas()), func(r *pb.ReplicaStatus) bool { return r.GetSuffrage() != "voter" })
}

// write gives a group a command that changes nothing that the clients look at.
func write(ctx context.Context, cl *client.Client, g *pb.GroupInfo, within time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for {
		var err error
		if group := cl.Group(g.GetSpec().GetName()); g.GetSystem() {
			err = group.PlaceLeader(ctx, "", "")
		} else {
			_, err = group.ProposeWithoutSession(ctx, kv.Delete("operator"))
		}
		if err == nil || !world.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}
