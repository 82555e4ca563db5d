package framework

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"google.golang.org/grpc"
)

// DeployConfig lets a node run deployed programs. With the zero value it takes none.
type DeployConfig struct {
	// Signers returns the keys that the node allows now. Start starts a machine from a bundle, whose file it must
	// check before it runs. Both are called concurrently, and both or neither must be set.
	Signers func() (programs.Signers, error)
	Start   func(ctx context.Context, group string, b programs.Bundle) (fsm.Machine, error)
	// Grace is how long a program stays after it was last needed: first in the catalogue, and then on the disk
	// (30 min). It must be longer than a deploy takes.
	Grace time.Duration
}

// depot is the part of a node that has deployed programs: it takes them, passes them on, and starts them.
// node_programs_keep.go has what it does by itself.
type depot struct {
	nodeEnv
	replicas  *replicaSet
	survey    *survey
	catalogue *catalogueClient
	store     *programs.Store
}

func newDepot(env nodeEnv, replicas *replicaSet, survey *survey, catalogue *catalogueClient) *depot {
	if env.cfg.Deploy.Signers != nil {
		survey.deploy.Store(&service.DeployStatus{System: programs.ThisSystem})
	}
	return &depot{env, replicas, survey, catalogue, env.dir.Programs(env.cfg.Deploy.Signers, env.room.DiskNow)}
}

const (
	// transferTimeout limits how long a program may take to reach the nodes, and transferStall how long a node
	// may send nothing, or keep a majority waiting.
	transferTimeout = 10 * time.Minute
	transferStall   = 30 * time.Second
)

var _ service.Deployer = (*Node)(nil)

// PutProgram implements service.Deployer.
func (n *Node) PutProgram(ctx context.Context, group, by string, bundle io.Reader) (service.ProgramReport, error) {
	rep, err := n.depot.put(ctx, group, by, bundle)
	return rep, n.router.clientError(err)
}

// GetProgram implements service.Deployer.
func (n *Node) GetProgram(ctx context.Context, group, machine string, w io.Writer) error {
	return n.router.clientError(n.depot.get(ctx, programs.Ref{Group: group, Machine: machine}, w))
}

// Programs implements service.Deployer.
func (n *Node) Programs(ctx context.Context, group string) (service.Programs, error) {
	return n.depot.list(ctx, group)
}

// begin refuses a request that cannot succeed, and fetches the newest catalogue if it can.
func (d *depot) begin(ctx context.Context, group string) error {
	if err := service.ValidName(group); err != nil || group == service.SystemGroup {
		return engine.ErrInvalid.Because("%.80q cannot be the name of a group with a deployed program", group)
	}
	d.catalogue.fetch(ctx)
	return d.views.Get().NeedsLevel("a deployed program", level.Deploys)
}

func (d *depot) list(ctx context.Context, group string) (service.Programs, error) {
	out := service.Programs{Programs: []service.Program{}}
	if err := d.begin(ctx, group); err != nil {
		return out, err
	}
	v, systems, complete := d.views.Get(), map[string]bool{}, true
	for id, a := range d.survey.askAbout(ctx, v.State, nil) {
		if complete = complete && (a.Reached || v.IsPast(id)); a.Reached && a.Info.Deploy != nil {
			systems[a.Info.Deploy.System] = true
		}
	}
	if g := v.ByName[group]; g != nil {
		out.Machine = g.Machine
	}
	for _, p := range v.State.ProgramsOf(group) {
		out.Programs = append(out.Programs, p.Program)
		for _, s := range p.Systems {
			if !complete && p.Machine == out.Machine && s != programs.AnySystem {
				systems[s] = true
			}
		}
	}
	out.Systems = slices.AppendSeq([]string{}, maps.Keys(systems))
	slices.Sort(out.Systems)
	return out, nil
}

func (d *depot) put(ctx context.Context, group, by string, r io.Reader) (rep service.ProgramReport, err error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	b, err := programs.Read(r)
	if err != nil {
		return rep, notTaken(d.cfg.Name, err)
	}
	if err := d.begin(ctx, group); err != nil {
		return service.ProgramReport{Machine: b.Machine(), Key: b.Key()}, err
	}
	return d.publish(ctx, group, by, b.Head, func() error { return d.store.Put(ctx, group, b) })
}

// publish has "keep" put a program into this node's store, passes it on, and lists it in the catalogue.
func (d *depot) publish(ctx context.Context, group, by string, h programs.Head, keep func() error) (service.ProgramReport, error) {
	rep := service.ProgramReport{Machine: h.Machine(), Key: h.Key()}
	p := service.Program{
		Group: group, Machine: rep.Machine, Systems: h.Systems(), Bytes: h.Bytes(), By: by, Sent: d.cfg.Now().Unix(), Key: rep.Key,
	}
	if h.IsUntouched() {
		if err := d.views.Get().NeedsLevel("the signature of a security key without a touch", level.Untouched); err != nil {
			return rep, err
		}
	}
	if err := d.views.Get().State.CheckRoomFor(p); err != nil {
		return rep, err
	}
	if d.cfg.Deploy.Signers == nil {
		return rep, notTaken(d.cfg.Name, errNoDeploy)
	}
	if err := keep(); err != nil {
		return rep, notTaken(d.cfg.Name, err)
	}
	on, err := d.spread(ctx, group, &rep)
	if err == nil {
		_, err = d.catalogue.change(ctx, catalogue.Command{Op: catalogue.OpDeploy, Program: &catalogue.Program{Program: p}, Nodes: on})
	}
	return rep, err
}

// notTaken is for every failure before the catalogue is asked, when nothing refers to the program.
func notTaken(node string, err error) error {
	kind := engine.AsError(err)
	if kind.Happened != engine.No {
		kind = engine.ErrInvalid
	}
	return kind.Because("node %s does not take the program: %s; nothing was changed", node, err)
}

var errNoDeploy = engine.ErrDenied.Because("it runs no deployed programs, because its configuration lacks deploy.signers_file")

// keep stores a bundle that comes from another node.
func (d *depot) keep(ctx context.Context, group string, b programs.Bundle) error {
	if d.cfg.Deploy.Signers == nil {
		return errNoDeploy
	}
	return d.store.Share(ctx, group, b)
}

// spread has the group's nodes take a program from this one, and returns those that have it. For a new group it
// asks all nodes, which also try to start it: no upgrade could mend a group whose first machine never starts.
func (d *depot) spread(ctx context.Context, group string, rep *service.ProgramReport) (on []engine.NodeID, _ error) {
	v := d.views.Get()
	g, nodes := v.ByName[group], d.gossip.Roster(v).Candidates()
	if g != nil {
		nodes = g.Placed
	}
	failures := d.offer(ctx, nodes, &peerpb.ProgramRequest{Group: group, Machine: rep.Machine, Try: g == nil})
	var refusal, full error
	rep.Refused = map[string]string{}
	for _, id := range nodes {
		switch err, name := failures[id], v.NodeName(id); {
		case err == nil:
			on, rep.Nodes = append(on, id), append(rep.Nodes, name)
		case peer.IsUnreachable(err), errors.Is(err, engine.ErrDeadline), errors.Is(err, context.Canceled):
			rep.Absent = append(rep.Absent, name)
		case errors.Is(err, engine.ErrNoRoom): // like a node that is down, it fetches the program later
			full, rep.Refused[name] = notTaken(name, err), service.ValidText(err.Error())
		default:
			refusal, rep.Refused[name] = cmp.Or(refusal, notTaken(name, err)), service.ValidText(err.Error())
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
func (d *depot) offer(ctx context.Context, nodes []engine.NodeID, q *peerpb.ProgramRequest) map[engine.NodeID]error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		node engine.NodeID
		err  error
	}
	answers := make(chan answer)
	for _, id := range nodes {
		go func() {
			if id == d.cfg.ID {
				answers <- answer{id, d.take(ctx, q, id)}
				return
			}
			answers <- answer{id, d.others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
				_, err := p.TakeProgram(ctx, q)
				return p.CallError(err, false, false)
			})}
		}()
	}
	s := d.views.Get().State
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

// take answers an offer, which may be this node's own.
func (d *depot) take(ctx context.Context, q *peerpb.ProgramRequest, from engine.NodeID) error {
	ref := programs.Ref{Group: q.Group, Machine: q.Machine}
	if q.Confirm {
		_, _, err := d.checkKey(ctx, ref)
		return err
	}
	if from != d.cfg.ID {
		if err := d.fetch(ctx, ref, from); err != nil {
			return err
		}
	}
	return d.try(ctx, q)
}

// try starts, opens and ends a program, if the request says so. One that runs on this node has shown that it can.
func (d *depot) try(ctx context.Context, q *peerpb.ProgramRequest) error {
	if !q.Try || d.isRunning(q.Machine) {
		return nil
	}
	return d.dir.WithTrialDir(func(dir string) error {
		m, err := d.start(ctx, programs.Ref{Group: q.Group, Machine: q.Machine})
		if err != nil {
			return err
		}
		defer m.Close() // it has no state
		_, err = m.Open(fsm.WithDir(ctx, dir))
		return err
	})
}

// admit says whether this node lets its replica of a group change to a machine. The key of a deployed one must still be
// allowed, and also for the name of the machine that it replaces. Only trials ask: once the group has decided, its
// replicas must follow.
func (d *depot) admit(ctx context.Context, group engine.UUID, machine string) error {
	r := d.replicas.get(group)
	switch {
	case !service.IsDeployed(machine):
		return nil
	case r == nil:
		return engine.ErrStopped.Because("the replica has stopped")
	}
	ref := programs.Ref{Group: r.info().Name, Machine: machine}
	h, signers, err := d.checkKey(ctx, ref)
	if err != nil {
		return err
	}
	runs := cmp.Or(r.runningMachine(), r.info().Machine)
	if err := signers.CheckKey(h.Key(), programs.NameOf(runs)); err != nil {
		return engine.ErrDenied.Because("group %s runs %s, and on node %s, %s; nothing was changed", ref.Group, runs, d.cfg.Name, err)
	}
	return nil
}

// admitFirst is admit for a group that is about to be created. Its program may have been sent long ago, so the nodes that
// have taken it then are asked again. As in an upgrade, none may refuse, and a majority must answer.
func (d *depot) admitFirst(ctx context.Context, spec service.GroupSpec) error {
	v := d.views.Get()
	p := v.State.Program(spec.Name, spec.Machine)
	if p == nil || v.ByName[spec.Name] != nil {
		return nil
	}
	nodes := slices.Clone(spec.Nodes)
	if len(nodes) == 0 {
		nodes = d.gossip.Roster(v).VoteCandidates()
	}
	nodes = slices.DeleteFunc(nodes, func(id engine.NodeID) bool { return !slices.Contains(p.On, id) })
	if len(nodes) == 0 {
		return engine.ErrInvalid.Because("group %q has no node that can run %s: 'diarchy deploy' sends it", spec.Name, spec.Machine)
	}
	ctx, cancel := context.WithTimeout(ctx, d.cfg.CallTimeout)
	defer cancel()
	failures := d.offer(ctx, nodes, &peerpb.ProgramRequest{Group: spec.Name, Machine: spec.Machine, Confirm: true})
	confirmed := 0
	for _, id := range nodes {
		if err := failures[id]; errors.Is(err, engine.ErrDenied) {
			return engine.ErrDenied.Because("group %q was not created: %s", spec.Name, engine.AsError(err).Message)
		} else if err == nil {
			confirmed++
		}
	}
	if confirmed <= len(nodes)/2 {
		return engine.ErrNoQuorum.Because("group %q was not created: only %d of %d nodes have confirmed the key of %s; "+
			"see 'diarchy status', and retry", spec.Name, confirmed, len(nodes), spec.Machine)
	}
	return nil
}

// checkKey returns ErrDenied unless this node allows a program's key now. It also returns what it has read for that.
func (d *depot) checkKey(ctx context.Context, ref programs.Ref) (h programs.Head, signers programs.Signers, err error) {
	if d.cfg.Deploy.Signers == nil {
		return h, nil, errNoDeploy
	}
	if signers, err = d.cfg.Deploy.Signers(); err != nil {
		return h, nil, engine.ErrDenied.Because("on node %s, the file of signers cannot be used: %s", d.cfg.Name, err)
	}
	if h, err = d.allowedHead(ctx, ref, signers); errors.Is(err, engine.ErrDenied) {
		err = engine.ErrDenied.Because("on node %s, %s: if you trust this build, use 'diarchy deploy --sign-again'; nothing was changed",
			d.cfg.Name, err)
	}
	return h, signers, err
}

// allowedHead fetches a program unless this node has it with a signature that it allows.
func (d *depot) allowedHead(ctx context.Context, ref programs.Ref, signers programs.Signers) (programs.Head, error) {
	h, err := d.store.Head(ref)
	var denied error
	if err == nil {
		if denied = signers.Check(h); denied == nil {
			return h, nil
		}
	}
	if err := d.fetch(ctx, ref, d.sources(ref.Group)...); err != nil {
		return h, cmp.Or(denied, err)
	}
	return d.store.Head(ref)
}

// TakeProgram implements peerpb.PeerServer.
func (s *peerService) TakeProgram(ctx context.Context, q *peerpb.ProgramRequest) (*peerpb.Empty, error) {
	from, err := callerOf(ctx)
	if err == nil {
		err = s.depot.take(ctx, q, from)
	}
	return &peerpb.Empty{}, peer.WireStatus(err)
}

// Program implements peerpb.PeerServer.
func (s *peerService) Program(q *peerpb.ProgramRequest, stream grpc.ServerStreamingServer[peerpb.Chunk]) error {
	return peer.WireStatus(s.depot.store.With(programs.Ref{Group: q.Group, Machine: q.Machine}, func(b programs.Bundle) error {
		_, err := b.WriteTo(peer.ChunkWriter(stream.Send))
		return err
	}))
}

// get sends this node's copy, or passes another node's through.
func (d *depot) get(ctx context.Context, ref programs.Ref, w io.Writer) (err error) {
	begun := false
	send := func(b programs.Bundle) error {
		begun = true
		_, err := b.WriteTo(w)
		return err
	}
	if err = d.store.With(ref, send); begun {
		return err
	}
	if err := d.catalogue.checkDeployed(ctx, ref.Group, ref.Machine); err != nil {
		return err
	}
	for _, id := range d.sources(ref.Group) {
		if err = d.with(ctx, id, ref, send); begun {
			return err
		}
	}
	return noSource(ref)
}

func noSource(ref programs.Ref) error {
	return engine.ErrConflict.Because("no node that can be reached has %.200s: start the nodes that are down, or deploy this build again", ref.Machine)
}

// sources returns the other nodes, those of the group first.
func (d *depot) sources(group string) (ids []engine.NodeID) {
	v := d.views.Get()
	if g := v.ByName[group]; g != nil {
		ids = slices.Clone(g.Placed)
	}
	for _, n := range v.State.Nodes {
		if !slices.Contains(ids, n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return slices.DeleteFunc(ids, func(id engine.NodeID) bool { return id == d.cfg.ID || d.gossip.Gone(id) })
}

// with is Store.With for another node's store.
func (d *depot) with(ctx context.Context, id engine.NodeID, ref programs.Ref, use func(programs.Bundle) error) error {
	return d.others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
		ctx, cancel := context.WithCancel(ctx) // only a stall ends the transfer, because the next one would start from the beginning
		defer cancel()
		opening := time.AfterFunc(transferStall, cancel)
		stream, err := p.Bulk.Program(ctx, &peerpb.ProgramRequest{Group: ref.Group, Machine: ref.Machine})
		opening.Stop()
		if err != nil {
			return p.CallError(err, false, false)
		}
		b, err := programs.ReadMachine(&peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
			defer time.AfterFunc(transferStall, cancel).Stop()
			c, err := stream.Recv()
			if err != nil && !peer.IsEnd(err) {
				err = p.CallError(err, false, false)
			}
			return c, err
		}}, ref.Machine)
		if err != nil {
			return err
		}
		return use(b)
	})
}

// fetch takes a program from the first of some nodes that has it with an allowed signature.
func (d *depot) fetch(ctx context.Context, ref programs.Ref, from ...engine.NodeID) (last error) {
	var refusal error
	for _, id := range from {
		last = d.with(ctx, id, ref, func(b programs.Bundle) error {
			refusal = d.keep(ctx, ref.Group, b)
			return refusal
		})
		if last == nil {
			d.log.Info("took a program", "group", ref.Group, "machine", ref.Machine, "from", d.views.Get().NodeName(id))
			return nil
		}
	}
	if peer.IsUnreachable(last) && len(from) == 1 {
		return last
	}
	return cmp.Or(refusal, noSource(ref))
}

// machines adds the deployed programs to NodeConfig.Machines.
func (d *depot) machines(rest func(group, machine string) (fsm.Factory, error)) func(group, machine string) (fsm.Factory, error) {
	return func(group, machine string) (fsm.Factory, error) {
		if !service.IsDeployed(machine) {
			return rest(group, machine)
		}
		return func(ctx context.Context) (fsm.Machine, error) {
			return d.start(ctx, programs.Ref{Group: group, Machine: machine})
		}, nil
	}
}

// start needs neither the catalogue nor the signers for a program that the store has.
func (d *depot) start(ctx context.Context, ref programs.Ref) (m fsm.Machine, err error) {
	if d.cfg.Deploy.Signers == nil {
		return nil, fmt.Errorf("node %s: %w", d.cfg.Name, errNoDeploy)
	}
	err = d.withOwn(ctx, ref, func(b programs.Bundle) (err error) {
		m, err = d.cfg.Deploy.Start(ctx, ref.Group, b)
		return err
	})
	return m, err
}

// checkDeployed refuses a deployed program that the catalogue does not list for a group.
func (cc *catalogueClient) checkDeployed(ctx context.Context, group, machine string) error {
	if cc.views.Get().CheckDeployed(group, machine) != nil {
		cc.fetch(ctx)
	}
	return cc.views.Get().CheckDeployed(group, machine)
}
