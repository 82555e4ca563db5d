package operator

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// The checks of a machine that diverges.
const (
	DivergenceFound  = "a replica that diverges is quarantined"
	DivergenceHidden = "nobody is told what a quarantined machine has said"
	DisputeStops     = "a group whose voters disagree acknowledges nothing"
	DisputeEnds      = "a group serves again when its voters are rebuilt"

	disputeKind     = "no two machines agree"
	DisputeTried    = "a dispute is ended by rebuilds"
	divergeKind     = "a machine diverges"
	DivergenceTried = "a replica that has diverged is rebuilt"
)

const (
	quarantinedWithin = time.Minute
	// probeTime limits a probe, which asks for something that has happened already.
	probeTime = time.Second
)

// DivergeKinds returns the steps that Diverge looks for. They do nothing among the faults.
func DivergeKinds() []world.Kind {
	nothing := func(context.Context, *rand.Rand) {}
	return []world.Kind{task(divergeKind, 4, 1, 0, 0, nothing), task(disputeKind, 8, 1, 0, 0, nothing)}
}

// Diverge takes the plan's step of that kind, in a cluster that has come back. One replica's machine gives wrong events
// and a wrong later answer. The group quarantines it, its node may crash, and the operator follows the advice.
// Among the faults, the other replicas would often have no majority to tell which machine is right.
func (o *Operator) Diverge() {
	steps, i := o.w.Plan.Steps, o.stepOf(divergeKind, disputeKind)
	if i < 0 {
		return
	}
	r := steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return len(voters(s)) < 3 || leaderOf(s) == nil || !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	d := &divergence{Operator: o, group: nameOf(s), on: o.w.Computer(plan.OneOf(r, s.GetReplicas()...).GetName())}
	if d.on == nil {
		return
	}
	switch own, _ := d.on.Replica(d.group); {
	case own.Level < level.Callers: // outputs are not compared
	case steps[i].Kind == disputeKind:
		d.dispute(r, cl, s)
	default:
		d.run(r, cl, s.GetInfo())
	}
}

// divergence is one replica whose machine diverges.
type divergence struct {
	*Operator
	group string
	on    *world.Computer

	before service.Token // the state before the first wrong output
	call   service.Calls
}

func (d *divergence) run(r *rand.Rand, cl *client.Client, info *pb.GroupInfo) {
	d.w.Say("fault", "the machine of %s diverges on %s", d.group, d.on.Name)
	d.w.Rebuild(d.group)
	end, stop := d.w.Steps.Begin(), d.w.Ledger.Garble(d.group, d.on.Name)
	if err := d.provoke(r); err != nil {
		d.w.Say("fault", "its commands have failed: %v", err)
	}
	found := d.awaitQuarantine(cl, info)
	if found {
		enough := notify.Go(context.Background(), d.probeUntil)
		defer enough()
		d.checkRefuses(time.Second)
		if info.GetSpec().GetDurability() != "memory" && r.IntN(2) == 0 {
			d.w.Say("fault", "%s is killed", d.on.Name)
			d.on.Kill()
			d.checkRefuses(3 * time.Second)
		}
	}
	stop()
	end()
	if d.Mend(); found {
		d.probe()
		d.w.Count(DivergenceTried)
	}
}

// dispute makes all followers diverge, each in its own way. The group stops, until the operator has rebuilt them.
func (d *divergence) dispute(r *rand.Rand, cl *client.Client, s *pb.GroupStatusResponse) {
	var followers []string
	for _, replica := range s.GetReplicas() {
		if replica != leaderOf(s) {
			followers = append(followers, replica.GetName())
		}
	}
	d.w.Say("fault", "the machines of %s diverge on %v", d.group, followers)
	d.w.Rebuild(d.group)
	end, stop := d.w.Steps.Begin(), d.w.Ledger.Garble(d.group, followers...)
	err := d.provoke(r)
	isStopped := len(d.w.Ledger.Executions(kv.Lock(ledger.GarbledKey, nil))) > 0 && d.awaitStop(cl, s.GetInfo())
	d.w.Say("fault", "its commands have ended with %v; the group has stopped: %t", err, isStopped)
	stop()
	for _, name := range followers {
		_ = d.finish(context.Background(), r, d.rebuild(d.group, name))
	}
	if err := write(context.Background(), cl, s.GetInfo(), quarantinedWithin); err != nil {
		d.w.Fail(DisputeEnds, "%s refuses a command: %v", d.group, err)
	}
	end()
	if d.Mend(); isStopped {
		d.w.Count(DisputeTried)
	}
}

// awaitStop writes until the group refuses that. It must then refuse a read too.
func (d *divergence) awaitStop(cl *client.Client, info *pb.GroupInfo) bool {
	isHalted := func(err error) bool { return client.CodeOf(err) == pb.CodeMachineHalted }
	for began := time.Now(); !isHalted(write(context.Background(), cl, info, pause)); time.Sleep(250 * time.Millisecond) {
		if time.Since(began) > quarantinedWithin {
			d.w.Fail(DisputeStops, "%s takes commands %v after its machines have diverged", d.group, quarantinedWithin)
			return false
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	if _, err := cl.Group(d.group).Query(ctx, kv.GetQuery(ledger.GarbledKey), client.ReadOptions{}); err == nil {
		d.w.Fail(DisputeStops, "%s refuses commands, and answers a linearizable read", d.group)
	}
	return true
}

// provoke lets a session wait for a lock and get it, which makes events and a later answer.
func (d *divergence) provoke(r *rand.Rand) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	_, node := d.on.Running()
	if node == nil {
		return d.on.Failure()
	}
	session := service.Session{ID: service.SessionID{0: 1, 15: byte(r.Uint32())}}
	if err := node.OpenSession(ctx, d.group, session.ID, service.SessionOptions{}); err != nil {
		return err
	}
	for _, command := range [][]byte{kv.Lock(ledger.GarbledKey, nil), kv.Lock(ledger.GarbledKey, nil), kv.Delete(ledger.GarbledKey)} {
		session.Seq++
		got, err := node.Propose(ctx, d.group, service.Command{Data: command, Session: session})
		switch {
		case err != nil:
			return err
		case session.Seq == 1:
			d.before = service.Token{History: got.Token.History, Number: got.Token.Number - 1}
		case got.Later():
			d.call = service.Calls{Session: session.ID, History: got.Token.History, Numbers: []uint64{got.Token.Number}}
		}
	}
	return nil
}

// awaitQuarantine reports whether the replica knows that it is quarantined. It must, if its machine was given a command.
func (d *divergence) awaitQuarantine(cl *client.Client, info *pb.GroupInfo) bool {
	for began := time.Now(); len(d.w.Ledger.Executions(kv.Lock(ledger.GarbledKey, nil))) > 0; time.Sleep(250 * time.Millisecond) {
		if own, _ := d.on.Replica(d.group); own.Machine.State == "quarantined" {
			return true
		}
		if time.Since(began) > quarantinedWithin {
			d.w.Fail(DivergenceFound, "the machine of %s on %s has given wrong outputs %v ago", d.group, d.on.Name, quarantinedWithin)
			break
		}
		_ = write(context.Background(), cl, info, pause) // an idle group may have no point that all its replicas know
	}
	return false
}

// checkRefuses asks the quarantined replica for its state again and again, also while it starts.
func (d *divergence) checkRefuses(lasting time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), lasting)
	defer cancel()
	for world.Sleep(ctx, 20*time.Millisecond) {
		_, node := d.on.Running()
		if node == nil {
			continue
		}
		if _, err := node.Query(ctx, d.group, service.ReadQuery{Data: kv.GetQuery(ledger.GarbledKey), Consistency: service.Stale, NoForward: true}); err == nil {
			d.w.Fail(DivergenceHidden, "%s on %s is quarantined, and answers a read", d.group, d.on.Name)
		}
		if _, err := node.BackupHere(ctx, d.group, io.Discard); err == nil {
			d.w.Fail(DivergenceHidden, "%s on %s is quarantined, and makes a backup", d.group, d.on.Name)
		}
	}
}

func (d *divergence) probeUntil(ctx context.Context) {
	for d.probe(); world.Sleep(ctx, 100*time.Millisecond); {
		d.probe()
	}
}

// probe asks the replica's node for the events and the answer. It may get them from another replica, or fail.
func (d *divergence) probe() {
	_, node := d.on.Running()
	if node == nil || d.before == (service.Token{}) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTime)
	defer cancel()
	page, _ := node.NextEvents(ctx, d.group, service.EventQuery{Topic: ledger.GarbledKey, After: service.AfterCommand(d.before)})
	for _, e := range page.Events {
		if e.Position.Tick == 0 {
			d.judge("an event", e.Position.Number, e.Data)
		}
	}
	ends, _ := node.AwaitCalls(ctx, d.group, d.call)
	for _, end := range ends {
		if end.How == service.Answered {
			d.judge("a later answer", end.Token.Number, end.Value)
		}
	}
}

// judge compares an output of the command with a number with the ledger.
func (d *divergence) judge(what string, number uint64, data []byte) {
	e := d.w.Ledger.At(d.before.History, number)
	if !slices.ContainsFunc(e.Result().Out, func(o fsm.Output) bool { return bytes.Equal(o.Data, data) }) {
		own, _ := d.on.Replica(d.group)
		d.w.Fail(DivergenceHidden, "%s, whose machine of %s is %s, has sent %s of %s with the data %q", d.on.Name, d.group, own.Machine.State, what, e, data)
	}
}
