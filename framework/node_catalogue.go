package framework

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/others"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/peer"
	"github.com/diarchy/diarchy/framework/peerpb"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"golang.org/x/sync/singleflight"
)

// catalogueClient is the part of a node that talks to the system group. It sends the catalogue's
// commands, and offers newer catalogues to "views".
type catalogueClient struct {
	nodeEnv
	replicas *replicaSet
	router   *router

	lookups   singleflight.Group // callers that want the newest catalogue share one fetch
	refreshed time.Time          // when the catalogue was last fetched; accessed only by the functions that are passed to "lookups"
	turn      int                // how often follow has chosen the nodes to ask
}

// resolve finds a group by name: in the catalogue, or among this node's replicas while
// the node has no catalogue yet. For an unknown name it first fetches the newest
// catalogue, because the group may have just been created.
func (cc *catalogueClient) resolve(ctx context.Context, name string) (target, error) {
	if t, ok := cc.router.lookup(name); ok {
		return t, nil
	}
	isNewest := cc.fetch(ctx)
	if t, ok := cc.router.lookup(name); ok {
		return t, nil
	}
	switch {
	case cc.identity.cluster() == (engine.UUID{}):
		return target{}, engine.ErrNoQuorum.Because("this node has not formed or joined a cluster yet, so it does not know whether group %q exists", name)
	case !cc.views.Get().Formed():
		return target{}, engine.ErrNoQuorum.Because("this node has not seen the catalogue yet, so it does not know whether group %q exists", name)
	case !isNewest && ctx.Err() != nil:
		return target{}, engine.ErrDeadline.Because("this node has not heard of a group %q, and the time ran out before it could ask whether that is new", name)
	case !isNewest:
		return target{}, engine.ErrNoQuorum.Because("this node has not heard of a group %q, but it does not reach the leader of the system group, so the group may be new", name)
	}
	return target{}, engine.ErrNoSuchGroup.Because("no such group: %q; see 'diarchy group list'", name)
}

// confirmEnded returns err, unless that wrongly says that a history has ended. The history may
// belong to a new group of the target's name, of which this node has not heard.
func (cc *catalogueClient) confirmEnded(ctx context.Context, t target, history engine.UUID, err error) error {
	if !errors.Is(err, engine.ErrOtherHistory) || t.info.System || history == replica.FirstHistory(t.info.ID) || t.local != nil && t.local.HasHad(history) {
		return err
	}
	switch fetched := cc.fetch(ctx); {
	case !fetched && ctx.Err() != nil:
		return engine.ErrDeadline.Because("group %q has another history here, and the time ran out before this node could ask whether it is behind", t.info.Name)
	case !fetched:
		return engine.ErrNoQuorum.Because("group %q has another history here, but this node does not reach the leader of the system group, so it may be behind", t.info.Name)
	}
	if now, ok := cc.router.lookup(t.info.Name); ok && now.info.ID != t.info.ID {
		return engine.ErrStopped.Because("group %q was created again, and this node has only just heard of that; retry", t.info.Name)
	}
	return err
}

// nodeNamed finds a node by name or id. An unknown node may just have joined, so the
// newest catalogue is fetched. If gossip knows the node and the catalogue does not,
// nodeNamed waits for its registration.
func (cc *catalogueClient) nodeNamed(ctx context.Context, name string) (engine.NodeID, error) {
	wait, cancel := context.WithTimeout(ctx, returnTimeout)
	defer cancel()
	for looked := false; ; looked = true {
		id, ok := cc.views.Get().NodeNamed(name)
		joining := cc.gossip.Roster(cc.views.Get()).IsJoining(name)
		switch {
		case ok && !joining:
			return id, nil
		case looked && !joining:
			return "", engine.ErrNoSuchNode.Because("no such node: %q; see 'diarchy members'", name)
		case looked:
			notify.Sleep(wait, cc.cfg.Tick/4)
		}
		if wait.Err() != nil {
			if ok {
				return id, nil
			}
			return "", engine.ErrNoSuchNode.Because("node %q is known to gossip but not registered in the catalogue yet: retry in a moment", name)
		}
		cc.refresh(wait)
	}
}

// propose executes a catalogue command on the leader of the system group. It
// decodes the answer into the given variable, unless that is nil.
func (cc *catalogueClient) propose(ctx context.Context, c catalogue.Command, into any) (service.Receipt, error) {
	ctx, cancel := withDefaultTimeout(ctx, 2*cc.cfg.CallTimeout)
	defer cancel()
	var waits error
	for pause := cc.cfg.Tick / 16; ; pause = min(2*pause, cc.cfg.Tick) {
		r, err := cc.try(ctx, c)
		if err == nil {
			return r, keepDoubt(waits, catalogue.ReadAnswer(r, into))
		}
		waits = waitedFor(ctx, waits, err)
		// Catalogue commands are idempotent: a command that may have been executed can be
		// sent again.
		if engine.HappenedOf(err) != engine.Maybe && !helpsElsewhere(err, aState) {
			return r, waits
		}
		if !notify.Sleep(ctx, pause) {
			return r, waits
		}
	}
}

// change executes a catalogue command and waits until this node's copy of the catalogue
// has the change. If ctx ends before that, change returns known = false.
func (cc *catalogueClient) change(ctx context.Context, c catalogue.Command) (known bool, err error) {
	r, err := cc.propose(ctx, c, nil)
	if err != nil {
		return false, err
	}
	return cc.await(ctx, func(v *view.View) bool { return v.State.Number >= r.Token.Number }), nil
}

func (cc *catalogueClient) try(ctx context.Context, c catalogue.Command) (service.Receipt, error) {
	t, err := cc.router.target(cc.identity.systemID(), service.SystemGroup)
	if err != nil {
		return service.Receipt{}, err
	}
	return cc.router.propose(ctx, t, service.Command{Data: c.Encode()})
}

func (cc *catalogueClient) forget(ctx context.Context, id engine.NodeID) error {
	_, err := cc.propose(ctx, catalogue.Command{Op: catalogue.OpForget, Target: id}, nil)
	return err
}

// tellUpgrade reports whether the catalogue knows a replica's last upgrade now.
func (cc *catalogueClient) tellUpgrade(ctx context.Context, info *service.GroupInfo, m service.MachineStatus) bool {
	if m.UpgradedAt <= info.UpgradedAt {
		return true
	}
	_, err := cc.change(ctx, catalogue.Command{Op: catalogue.OpUpgrade, ID: info.ID, Machine: m.Machine, At: m.UpgradedAt})
	if err != nil {
		cc.log.Warn("the catalogue could not be told of an upgrade yet", "group", info.Name, "err", err)
	}
	return err == nil
}

// await waits until the given function returns true for the newest view. It returns
// false if ctx or the node ends first.
func (cc *catalogueClient) await(ctx context.Context, want func(*view.View) bool) bool {
	for {
		changed := cc.views.Changed()
		if want(cc.views.Get()) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-cc.ctx.Done():
			return false
		}
	}
}

const refreshEvery = 200 * time.Millisecond

// refresh fetches the newest catalogue, unless it was fetched within the last
// refreshEvery. Concurrent callers share one fetch. The fetch does not depend on any
// caller's ctx, so a caller waits no longer than its own deadline and cannot make the fetch
// fail for other callers.
func (cc *catalogueClient) refresh(ctx context.Context) {
	fetched := cc.lookups.DoChan("catalogue", func() (any, error) {
		if time.Since(cc.refreshed) >= refreshEvery {
			return cc.fetchNow(), nil
		}
		return fetchResult{}, nil
	})
	select {
	case <-fetched:
	case <-ctx.Done():
	}
}

// fetch is like refresh, but it returns only after a fetch that began after the call. If the
// catalogue was fetched within the last refreshEvery, it waits until this time has passed. The
// result says whether the fetch has succeeded.
func (cc *catalogueClient) fetch(ctx context.Context) bool {
	called := time.Now()
	for cc.ctx.Err() == nil {
		fetched := cc.lookups.DoChan("catalogue", func() (any, error) {
			notify.Sleep(cc.ctx, refreshEvery-time.Since(cc.refreshed))
			return cc.fetchNow(), nil
		})
		select {
		case f := <-fetched:
			if r, _ := f.Val.(fetchResult); !r.began.Before(called) {
				return r.ok
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

type fetchResult struct {
	began time.Time
	ok    bool
}

func (cc *catalogueClient) fetchNow() fetchResult {
	r := fetchResult{began: time.Now()}
	r.ok = cc.renew(cc.ctx)
	cc.refreshed = time.Now()
	return r
}

// renew fetches the newest catalogue from the system group's leader, within
// CallTimeout. It reports whether it has got it.
func (cc *catalogueClient) renew(ctx context.Context) bool {
	a, err := cc.read(ctx)
	if err != nil {
		return false
	}
	s, err := catalogue.Decode(a.Value)
	if err == nil {
		cc.views.Offer(cc.replicas.systemIncarnation(), s)
		cc.views.Confirm()
	}
	return err == nil
}

// confirmStored renews the catalogue after a restart. The method follow does not learn when it has the newest.
func (cc *catalogueClient) confirmStored(ctx context.Context) {
	for ctx.Err() == nil && cc.views.InDoubt() && !cc.renew(ctx) {
		notify.Sleep(ctx, cc.cfg.Tick)
	}
}

func (cc *catalogueClient) read(ctx context.Context) (service.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, cc.cfg.CallTimeout)
	defer cancel()
	t, err := cc.router.target(cc.identity.systemID(), service.SystemGroup)
	if err != nil {
		return service.Answer{}, err
	}
	return cc.router.query(ctx, t, service.ReadQuery{Consistency: service.Linearizable})
}

// hasDestroyed says of a group that a view lacks whether it was probably destroyed, and not lost. A
// catalogue that has got past the command that created a group loses it only when its history changes.
func (cc *catalogueClient) hasDestroyed(ctx context.Context, v *view.View, created uint64) bool {
	if v.State.MayBeDestroyed(created) {
		return true
	}
	if created == 0 || created > v.State.Number || v.Incarnation != 0 {
		return false
	}
	a, err := cc.read(ctx)
	return err == nil && a.Token.History == replica.FirstHistory(cc.identity.systemID())
}

const viewWait = 20 * time.Second

// follow asks other nodes for newer catalogues while this node's replica of the
// system group hears from no leader, or does not exist. Otherwise that replica's machine
// provides the newest catalogue.
func (cc *catalogueClient) follow(ctx context.Context) {
	pause := cc.cfg.Tick / 4
	for ctx.Err() == nil {
		if cc.replicas.systemIsLive() && cc.replicas.systemIncarnation() > cc.views.Get().Incarnation {
			cc.renew(ctx) // see view.Latest.OfferApplied
			notify.Sleep(ctx, cc.cfg.Tick/4)
			continue
		}
		if cc.identity.cluster() == (engine.UUID{}) || cc.replicas.systemIsLive() {
			notify.Sleep(ctx, cc.cfg.Tick)
			continue
		}
		heard := false
		for _, id := range cc.sources() {
			if ctx.Err() != nil {
				return
			}
			if cc.replicas.systemIsLive() || cc.ask(ctx, id, cc.waitLimit()) { // each node of a lost site would take its time
				heard = true
				break
			}
		}
		if heard {
			pause = cc.cfg.Tick / 4
			continue
		}
		notify.Sleep(ctx, pause)
		pause = min(2*pause, 4*cc.cfg.Tick)
	}
}

// waitLimit is how long another node may take to answer a request for a newer
// catalogue. That node answers as soon as it has a newer catalogue, or when this time is
// over. The time is short if this node has a replica of the system group, because that
// replica may soon work again.
func (cc *catalogueClient) waitLimit() time.Duration {
	if cc.replicas.get(cc.identity.systemID()) != nil {
		return 2 * cc.cfg.Tick
	}
	return viewWait
}

// sources lists the nodes to ask for the catalogue. First come the members of the system group, and the
// nodes that know of a recovery without this one. A node that has left is not asked: it may have made a catalogue of its own.
func (cc *catalogueClient) sources() []engine.NodeID {
	var ids []engine.NodeID
	v := cc.views.Get()
	if sys := v.ByID[cc.identity.systemID()]; sys != nil {
		ids = append(ids, sys.Placed...)
	} else {
		ids = cc.identity.founders()
	}
	for _, r := range cc.replicas.all().byID {
		if id := r.leftBehindBy(); id != "" && !slices.Contains(ids, id) {
			ids = append(slices.Clip(ids), id)
		}
	}
	first := len(ids)
	for _, m := range cc.gossip.Members() {
		if m.Cluster == cc.identity.cluster() && !slices.Contains(ids, m.ID) && !v.IsPast(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	// Begin with another node each time, so that a node that hangs is not always asked
	// first.
	if cc.turn++; first > 1 {
		turn := cc.turn % first
		ids = slices.Concat(ids[turn:first], ids[:turn], ids[first:])
	}
	return cc.gossip.PresentFirst(ids)
}

// ask fetches a newer catalogue from one node and reports whether the node
// answered.
func (cc *catalogueClient) ask(ctx context.Context, id engine.NodeID, wait time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, wait+cc.cfg.CallTimeout)
	defer cancel()
	ctx, end := peer.WaitUnless(ctx, func() bool { return cc.gossip.Gone(id) })
	defer end()
	have := cc.views.Get()
	reply, err := others.Call(ctx, cc.others, id, (*peer.Peer).Catalogue, &peerpb.CatalogueRequest{Incarnation: have.Incarnation, Number: have.State.Number, WaitNs: int64(wait)})
	if err != nil {
		return false
	}
	if len(reply.State) == 0 {
		return true
	}
	s, err := readCatalogue(reply.State, id, cc.identity.cluster())
	if err != nil {
		cc.log.Warn("ignored a catalogue from another node", "from", id, "err", err)
		return false
	}
	cc.views.Offer(reply.Incarnation, s)
	return true
}

// readCatalogue decodes a catalogue that another node has sent. The sender must be
// registered in the catalogue that it sends. A node that is not registered may run a
// release that is too old for the cluster. Such a release drops the fields that it does not
// know, so its catalogue may be incomplete.
func readCatalogue(b []byte, from engine.NodeID, cluster engine.UUID) (*catalogue.State, error) {
	s, err := catalogue.Decode(b)
	switch {
	case err != nil:
		return nil, err
	case s.Cluster != (engine.UUID{}) && s.Cluster != cluster:
		return nil, engine.ErrConflict.Because("it is of another cluster, %s", s.Cluster)
	case len(s.Nodes) > 0 && s.Node(from) == nil:
		return nil, engine.ErrConflict.Because("the node is not registered in it")
	}
	return s, nil
}
