package operator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	// comeBackWithin is generous: a node may wait 30 s before it opens a replica again.
	comeBackWithin = 3 * time.Minute
	// patience is how long a problem must last before the operator follows its advice.
	patience = 3 * time.Second
	// commandTime is the --timeout of the commands that mend.
	commandTime = 20 * time.Second
)

// Mend is called when the faults have ended. It finishes what was interrupted, does what the
// cluster's problems ask for and nothing else, and returns when the cluster has come back.
func (o *Operator) Mend() {
	began := time.Now()
	m := &mending{Operator: o, r: plan.Rand(o.w.Plan.Seed, "mend"), began: began, leaders: map[string]*pb.ReplicaStatus{}}
	for {
		wrong := m.look()
		switch {
		case wrong == nil:
			o.w.Say("operator", "the cluster has come back")
			o.cameBack = time.Now()
			o.sufferDisaster()
			return
		case time.Since(began) > comeBackWithin:
			for _, s := range m.seen {
				o.w.Trace.Printf(trace.State, nameOf(s), "%v", s)
			}
			o.w.Fail("it comes back", "%s after the last fault: %v", time.Since(began).Round(time.Second), wrong)
			return
		}
		select {
		case <-o.w.Failed():
			return
		case <-time.After(min(250*time.Millisecond+time.Since(began)/20, time.Second)):
		}
	}
}

// mending is what the operator remembers from one look at the cluster to the next.
type mending struct {
	*Operator
	r     *rand.Rand
	began time.Time

	seen    []*pb.GroupStatusResponse
	advised map[string]time.Time         // since when a command has been advised without a break
	leaders map[string]*pb.ReplicaStatus // by a group's id

	deadSince time.Time // since when only a dead node's entry has been wrong
}

// look looks at the cluster once, and acts. It returns what is still wrong.
func (m *mending) look() error {
	m.replaceDisks()
	cl := m.client(m.r)
	defer cl.Close()
	ctx := context.Background()
	var err error
	if m.seen, err = statuses(ctx, cl); err != nil || len(m.seen) == 0 {
		if m.lost != nil && time.Since(m.began) > replacedWithin { // no other node may have seen the catalogue
			m.startLost([]string{service.SystemGroup})
		}
		return errors.Join(fmt.Errorf("the status of the groups: %v", err), m.repeatUnfinished())
	}
	m.renewInMemory()
	m.giveUpRestores()
	if err := m.settleLostNode(); err != nil {
		return err
	}
	wrong := []error{m.nodesAgree()}
	for _, s := range m.seen {
		m.checkVoters(s)
		m.checkRestartWaits(ctx, cl, s)
		wrong = append(wrong, m.isWell(s), m.makeRoom(s), m.makeRoomForKeys(s), m.makeRoomForEvents(s), m.hasSwitched(s))
		if time.Since(m.began) > outage && strings.Contains(strings.Join(s.GetProblems(), " "), "have not been compared") {
			_ = write(ctx, cl, s.GetInfo(), pause) // after a rebuild, an idle group may have no point that all its replicas know
		}
	}
	wrong = append(wrong, m.repeatUnfinished())
	m.followAdvice()
	if err := errors.Join(wrong...); err != nil {
		return err
	}
	for _, s := range m.seen {
		if err := write(ctx, cl, s.GetInfo(), lookFor); err != nil {
			return fmt.Errorf("%s takes no write: %w", nameOf(s), err)
		}
	}
	return m.listsLiveNodes()
}

// attempt gives a command its time. If that is not enough, a later look repeats it.
func (m *mending) attempt(c command) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	return m.finish(ctx, m.r, c)
}

func (m *mending) repeatUnfinished() error {
	m.mu.Lock()
	todo := m.unfinished
	m.unfinished = nil
	m.mu.Unlock()
	var open []error
	for _, c := range todo {
		m.w.Count("an interrupted command is repeated")
		open = append(open, fmt.Errorf("'diarchy %s' had to be repeated, with the result: %v", c.line, m.attempt(c)))
	}
	return errors.Join(open...)
}

// isWell checks that a group has a leader and no problem, and that every replica is current:
// it is as far as the leader was at the previous look.
func (m *mending) isWell(s *pb.GroupStatusResponse) error {
	id, leader := s.GetInfo().GetId(), leaderOf(s)
	due := m.leaders[id]
	m.leaders[id] = leader
	if p := problems(s); len(p) > 0 {
		return fmt.Errorf("%s: %s", nameOf(s), strings.Join(p, "; "))
	}
	if leader == nil || due == nil || !s.GetMembership().GetCommitted() {
		return fmt.Errorf("%s has no steady leader and members", nameOf(s))
	}
	for _, r := range s.GetReplicas() {
		if r.GetCommit() < due.GetCommit() || r.GetNumber() < due.GetNumber() || r.GetLeader() != s.GetLeader() || r.GetMachine().GetState() != "running" {
			return fmt.Errorf("%s: replica %s is not current: it is at position %d of %d and command %d of %d, follows %q, and its machine is %s",
				nameOf(s), r.GetName(), r.GetCommit(), due.GetCommit(), r.GetNumber(), due.GetNumber(), r.GetLeader(), r.GetMachine().GetState())
		}
	}
	return nil
}

// problems leaves out what no command should mend: an even number of voters is the operator's
// choice, and a group's time stays ahead after a leader's clock was.
func problems(s *pb.GroupStatusResponse) []string {
	return slices.DeleteFunc(slices.Clone(s.GetProblems()), func(p string) bool {
		return isPlacementNote(s, p) || isUpToConsumer(s, p) || strings.Contains(p, "an even number") || strings.Contains(p, " was rebuilt at ") ||
			strings.Contains(p, "behind the group's time") && !strings.Contains(p, "at risk")
	})
}

// The problems that name a command.
var (
	replaceIt = regexp.MustCompile(`'diarchy group replace (\S+) (\S+) (\S+)'`)
	removeIt  = regexp.MustCompile(`'diarchy group remove (\S+) (\S+)'`)
	addIt     = regexp.MustCompile(`'diarchy group add-learner (\S+) (\S+)'`)
	promoteIt = regexp.MustCompile(`'diarchy group promote (\S+) (\S+)'`)
	drainIt   = regexp.MustCompile(`'diarchy node drain (\S+)'`)
	restartIt = regexp.MustCompile(`restart node (\S+) to force an election`)
	rebuildIt = regexp.MustCompile(`replica (\S+) is (?:quarantined|down): .*'diarchy group rebuild[' ]`)
)

// advice returns the commands that a group's problems name.
func (o *Operator) advice(s *pb.GroupStatusResponse) (all []command) {
	for _, p := range s.GetProblems() {
		if words := restartIt.FindStringSubmatch(p); words != nil {
			all = append(all, restartForElection(o.w, words[1]))
		} else if words := replaceIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.replace(words[1], words[2], words[3]))
		} else if words := removeIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.change(words[1], pb.ChangeOp_CHANGE_OP_REMOVE, words[2]))
		} else if words := addIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.change(words[1], pb.ChangeOp_CHANGE_OP_ADD_LEARNER, words[2]))
		} else if words := promoteIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.change(words[1], pb.ChangeOp_CHANGE_OP_PROMOTE, words[2]))
		} else if words := drainIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.drain(words[1], true))
		} else if words := rebuildIt.FindStringSubmatch(p); words != nil {
			all = append(all, o.rebuild(nameOf(s), words[1]))
		} else if asksForRebalance(p) {
			all = append(all, o.rebalance())
		}
	}
	return all
}

// restartForElection keeps a node down for long enough that the others elect a leader, if they can.
func restartForElection(w *world.World, node string) command {
	return commandf(func(ctx context.Context, _ *client.Client) error {
		c := w.Computer(node)
		if c == nil {
			return nil
		}
		defer c.Hold()()
		c.Stop()
		world.Sleep(ctx, settling)
		return nil
	}, "agent (a restart of %s)", node)
}

// followAdvice runs the commands that the problems have named for a while.
func (m *mending) followAdvice() {
	before := m.advised
	m.advised = map[string]time.Time{}
	for _, s := range m.seen {
		for _, c := range m.advice(s) {
			switch since, ok := before[c.line]; {
			case !ok:
				m.advised[c.line] = time.Now()
			case time.Since(since) < patience || leaderOf(s) == nil:
				m.advised[c.line] = since
			default:
				m.w.Count("advice is followed")
				_ = m.attempt(c)
			}
		}
	}
}

// nodesAgree checks that every agent runs, hosts the replicas that the catalogue gives it and
// no others, and knows who is alive.
func (m *mending) nodesAgree() error {
	var running []*framework.Node
	var alive []string
	for _, c := range m.nodes() {
		_, node := c.Running()
		if node == nil {
			return fmt.Errorf("%s does not run: %v", c.Name, c.Failure())
		}
		if slices.Contains(m.departed, node.ID()) {
			return fmt.Errorf("%s has left for good, and runs", c.Name)
		}
		running, alive = append(running, node), append(alive, c.Name)
	}
	for _, n := range running {
		self := n.Self()
		var placed, seen []string
		for _, s := range m.seen {
			if slices.Contains(s.GetInfo().GetPlaced(), string(self.ID)) {
				placed = append(placed, nameOf(s))
			}
		}
		if !slices.Equal(self.Groups, placed) {
			return fmt.Errorf("%s has replicas of %v, and should have those of %v", self.Name, self.Groups, placed)
		}
		others, _ := n.Nodes(context.Background())
		for _, other := range others {
			if other.Status == "alive" || other.Status == "suspect" {
				seen = append(seen, other.Name+strings.TrimPrefix(" "+other.Status, " alive"))
			}
		}
		if !slices.Equal(seen, alive) {
			return fmt.Errorf("%v are alive, and the gossip of %s says %v", alive, self.Name, seen)
		}
	}
	return nil
}
