package failover

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/failovervote"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/plan"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// Config is what a Participant needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID          engine.NodeID
	Name        string
	Tick        time.Duration
	CallTimeout time.Duration

	Dir       *datadir.Dir
	Identity  *identity.Identity
	Views     *view.Latest
	Others    *peercalls.Nodes
	Replicas  *supervisor.Supervisor
	Survey    *survey.Surveyor
	Catalogue *metadata.Client

	Running context.Context // ends when the node begins to close
	Log     *slog.Logger
}

// A Participant is one node's part in failovers. It is safe for concurrent use.
type Participant struct {
	cfg      Config
	acceptor *failovervote.Acceptor
}

// New returns a Participant.
func New(c Config) *Participant {
	return &Participant{cfg: c, acceptor: &failovervote.Acceptor{Store: c.Dir}}
}

// DryRun reports what Run would do to each group. It changes nothing.
func (p *Participant) DryRun(ctx context.Context) (service.TakeOverReport, error) {
	return p.newAttempt().dryRun(ctx)
}

// Run fails over to this node's site, or helps to finish a failover that has begun.
func (p *Participant) Run(ctx context.Context) (service.TakeOverReport, error) {
	return p.newAttempt().run(ctx)
}

func (p *Participant) newAttempt() *attempt {
	return &attempt{Participant: p, ballot: failovervote.Ballot{Round: 1, ID: identity.NewUUID()}}
}

// ask sends a request to some nodes at once, and returns their responses and errors.
func (p *Participant) ask(ctx context.Context, nodes []engine.NodeID, q failovervote.Request) ([]failovervote.Record, map[engine.NodeID]error) {
	within := p.cfg.CallTimeout
	if q.Step == failovervote.Check {
		within *= 2 // the node waits for the other site that long
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	answers, errs := make([]failovervote.Record, len(nodes)), make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, id := range nodes {
		calls.Go(func() { answers[i], errs[i] = p.askOne(ctx, id, q) })
	}
	calls.Wait()
	var good []failovervote.Record
	failed := map[engine.NodeID]error{}
	for i, id := range nodes {
		if errs[i] != nil {
			failed[id] = errs[i]
		} else {
			good = append(good, answers[i])
		}
	}
	return good, failed
}

func (p *Participant) askOne(ctx context.Context, id engine.NodeID, q failovervote.Request) (r failovervote.Record, err error) {
	if id == p.cfg.ID {
		return p.Handle(ctx, q)
	}
	encoded, _ := json.Marshal(q) // no field can fail
	reply, err := peercalls.Call(ctx, p.cfg.Others, id, (*peer.Peer).TakeOver, &peerpb.TakeOverStep{Request: encoded})
	if err == nil {
		err = json.Unmarshal(reply.Report, &r)
	}
	return r, err
}

// Handle is this node's part in stages 1 and 2.
func (p *Participant) Handle(ctx context.Context, q failovervote.Request) (failovervote.Record, error) {
	v := p.cfg.Views.Get()
	sides, err := plan.SidesOf(v.State, p.cfg.ID)
	if err != nil || !matterOf(v, sides).Equal(q.Matter) {
		return failovervote.Record{}, engine.ErrChangeInProgress.Because("node %s has another catalogue, so far: retry in a moment", p.cfg.Name)
	}
	switch system := p.cfg.Replicas.Get(p.cfg.Identity.SystemID()); {
	case q.Step == failovervote.Check:
		return failovervote.Record{}, p.checkSilent(ctx, v, sides.Voters)
	case q.Step == failovervote.Promise, q.Step == failovervote.Accept:
		return p.acceptor.Answer(q)
	case q.Step == failovervote.Recover && system != nil && slices.Contains(q.Survivors, p.cfg.ID):
		system.RecoverWith(q.Matter.Incarnation, service.SortedIDs(q.Survivors))
		return failovervote.Record{}, system.Failure()
	}
	return failovervote.Record{}, engine.ErrInvalid.Because("node %s cannot take the step %q of a take-over", p.cfg.Name, q.Step)
}

// checkSilent returns an error if one of the nodes responds. It does not trust gossip, and gives each the full time.
func (p *Participant) checkSilent(ctx context.Context, v *view.View, nodes []engine.NodeID) error {
	began := time.Now()
	asking, cancel := context.WithTimeout(ctx, p.cfg.CallTimeout)
	defer cancel()
	answered := make(chan engine.NodeID, len(nodes))
	var calls sync.WaitGroup
	for _, id := range nodes {
		calls.Go(func() {
			if _, err := p.cfg.Others.AskStatus(asking, id, nil); err == nil {
				answered <- id
				cancel()
			}
		})
	}
	calls.Wait()
	select {
	case id := <-answered:
		return engine.ErrConflict.Because("node %s of the other side answers node %s, so that side is not lost: "+
			"use 'diarchy standby switch', or stop its nodes first", v.NodeName(id), p.cfg.Name)
	default:
	}
	if ctx.Err() != nil {
		return fmt.Errorf("the other side had only %s to answer: %w", time.Since(began), engine.ErrDeadline)
	}
	return nil
}
