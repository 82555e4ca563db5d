package builds

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// Put verifies a client's bundle, distributes it to the group's nodes, and lists it in the catalogue.
func (rg *Registry) Put(ctx context.Context, group, by string, r io.Reader) (rep service.ProgramReport, err error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	b, err := programs.Read(r)
	if err != nil {
		return rep, rejectedBy(rg.cfg.Name, err)
	}
	if err := rg.CheckRequest(ctx, group); err != nil {
		return service.ProgramReport{Machine: b.Machine(), Key: b.Key()}, err
	}
	return rg.publish(ctx, group, by, b.Head, func() error { return rg.store.Put(ctx, group, b) })
}

// publish has "keep" put a build into this node's store, passes it on, and lists it in the catalogue.
func (rg *Registry) publish(ctx context.Context, group, by string, h programs.Head, keep func() error) (service.ProgramReport, error) {
	rep := service.ProgramReport{Machine: h.Machine(), Key: h.Key()}
	p := service.Program{
		Group: group, Machine: rep.Machine, Systems: h.Systems(), Bytes: h.Bytes(), By: by, Sent: rg.cfg.Now().Unix(), Key: rep.Key,
	}
	if h.IsUntouched() {
		if err := rg.cfg.Views.Get().NeedsLevel("the signature of a security key without a touch", level.Untouched); err != nil {
			return rep, err
		}
	}
	if err := rg.cfg.Views.Get().State.CheckRoomFor(p); err != nil {
		return rep, err
	}
	if rg.cfg.Signers == nil {
		return rep, rejectedBy(rg.cfg.Name, errNoDeploy)
	}
	if err := keep(); err != nil {
		return rep, rejectedBy(rg.cfg.Name, err)
	}
	on, err := rg.distribute(ctx, group, &rep)
	if err == nil {
		_, err = rg.cfg.Catalogue.Change(ctx, catalogue.Command{Op: catalogue.OpDeploy, Program: &catalogue.Program{Program: p}, Nodes: on})
	}
	return rep, err
}

// rejectedBy is for every failure before the catalogue is asked, when nothing refers to the program.
func rejectedBy(node string, err error) error {
	kind := engine.AsError(err)
	if kind.Happened != engine.No {
		kind = engine.ErrInvalid
	}
	return kind.Because("node %s rejected the build: %s; nothing was changed", node, err)
}

// distribute has the group's nodes take a build from this one, and returns those that have it. For a new group it
// asks all nodes, which also try to start it: no upgrade could repair a group whose first machine never starts.
func (rg *Registry) distribute(ctx context.Context, group string, rep *service.ProgramReport) (on []engine.NodeID, _ error) {
	v := rg.cfg.Views.Get()
	g, nodes := v.ByName[group], rg.cfg.Gossip.Roster(v).Candidates()
	if g != nil {
		nodes = g.Placed
	}
	failures := rg.offer(ctx, nodes, &peerpb.ProgramRequest{Group: group, Machine: rep.Machine, Try: g == nil})
	var refusal, full error
	rep.Refused = map[string]string{}
	for _, id := range nodes {
		switch err, name := failures[id], v.NodeName(id); {
		case err == nil:
			on, rep.Nodes = append(on, id), append(rep.Nodes, name)
		case peer.IsUnreachable(err), errors.Is(err, engine.ErrDeadline), errors.Is(err, context.Canceled):
			rep.Absent = append(rep.Absent, name)
		case errors.Is(err, engine.ErrNoRoom): // like a node that is down, it fetches the build later
			full, rep.Refused[name] = rejectedBy(name, err), service.ValidText(err.Error())
		default:
			refusal, rep.Refused[name] = cmp.Or(refusal, rejectedBy(name, err)), service.ValidText(err.Error())
		}
	}
	slices.Sort(rep.Nodes)
	slices.Sort(rep.Absent)
	have, all := len(v.State.On(catalogue.Active, on)), len(v.State.On(catalogue.Active, nodes)) // a standby that is away stops nothing
	switch {
	case refusal != nil && (g != nil || len(on) == 0):
		return nil, refusal
	case len(on) == 0, g != nil && all > 0 && have <= all/2:
		return nil, cmp.Or[error](full, engine.ErrNoQuorum.Because("%d of %d nodes have taken the program, fewer than a majority; nothing was changed", have, all))
	}
	return on, nil
}

// offer returns the error of each node.
func (rg *Registry) offer(ctx context.Context, nodes []engine.NodeID, q *peerpb.ProgramRequest) map[engine.NodeID]error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		node engine.NodeID
		err  error
	}
	answers := make(chan answer)
	for _, id := range nodes {
		go func() {
			if id == rg.cfg.ID {
				answers <- answer{id, rg.AcceptOffer(ctx, q, id)}
				return
			}
			answers <- answer{id, rg.cfg.Others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
				_, err := p.TakeProgram(ctx, q)
				return p.CallError(err, false, false)
			})}
		}()
	}
	s := rg.cfg.Views.Get().State
	failures, taken := map[engine.NodeID]error{}, 0
	for range nodes {
		a := <-answers
		if failures[a.node] = a.err; a.err != nil || s.SiteOf(a.node) != catalogue.Active {
			continue
		}
		if taken++; taken == len(s.On(catalogue.Active, nodes))/2+1 {
			defer time.AfterFunc(transferStall, cancel).Stop()
		}
	}
	return failures
}

// AcceptOffer handles an offer, which may be this node's own.
func (rg *Registry) AcceptOffer(ctx context.Context, q *peerpb.ProgramRequest, from engine.NodeID) error {
	ref := programs.Ref{Group: q.Group, Machine: q.Machine}
	if q.Confirm {
		_, _, err := rg.checkKey(ctx, ref)
		return err
	}
	if from != rg.cfg.ID {
		if err := rg.fetch(ctx, ref, from); err != nil {
			return err
		}
	}
	return rg.tryStart(ctx, q)
}

// tryStart starts, opens and ends a build, if the request says so. One that runs on this node has shown that it can.
func (rg *Registry) tryStart(ctx context.Context, q *peerpb.ProgramRequest) error {
	if !q.Try || rg.isRunning(q.Machine) {
		return nil
	}
	return rg.cfg.Dir.WithTrialDir(func(dir string) error {
		ctx := fsm.WithDir(ctx, dir)
		m, err := rg.start(ctx, programs.Ref{Group: q.Group, Machine: q.Machine})
		if err != nil {
			return err
		}
		defer m.Close() // it has no state
		_, err = m.Open(ctx)
		return err
	})
}

// Copy is Put for a build that another group has.
func (rg *Registry) Copy(ctx context.Context, group, by string, from programs.Ref) (service.ProgramReport, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	if !service.IsDeployed(from.Machine) {
		return service.ProgramReport{}, catalogue.NotDeployed(from.Group, from.Machine)
	}
	if err := rg.cfg.Catalogue.CheckDeployed(ctx, from.Group, from.Machine); err != nil {
		return service.ProgramReport{}, err
	}
	h, _, err := rg.checkKey(ctx, from)
	if err != nil {
		return service.ProgramReport{}, err
	}
	return rg.publish(ctx, group, by, h, func() error {
		return rg.withLocal(ctx, from, func(b programs.Bundle) error { return rg.store.Share(ctx, group, b) })
	})
}

// isRunning reports whether a replica of any group runs a machine on this node.
func (rg *Registry) isRunning(machine string) bool {
	for _, r := range rg.cfg.Replicas.All().ByName {
		if g := r.Live(); g != nil {
			if m := g.Status().Machine; m.Machine == machine && m.State == "running" {
				return true
			}
		}
	}
	return false
}
