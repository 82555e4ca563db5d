package metadata

import (
	"context"
	"log/slog"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"golang.org/x/sync/singleflight"
)

// Config is what a Client needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID          engine.NodeID
	Tick        time.Duration
	CallTimeout time.Duration

	Identity *identity.Identity
	Views    *view.Latest
	Gossip   *gossip.Listener
	Others   *peercalls.Nodes
	Replicas *supervisor.Supervisor
	Survey   *survey.Surveyor
	Router   *router.Router

	Running context.Context // ends when the node begins to close
	Log     *slog.Logger
}

// A Client sends commands to the system group, and offers newer catalogues to Config.Views. It is safe for concurrent use.
type Client struct {
	cfg Config

	lookups   singleflight.Group // callers that want the newest catalogue share one fetch
	refreshed time.Time          // when the catalogue was last fetched; accessed only by the functions that are passed to "lookups"
	turn      int                // how often Follow has chosen the nodes to ask
}

// NewClient returns a Client. The node must run Follow and ConfirmStored.
func NewClient(c Config) *Client { return &Client{cfg: c} }

// Propose executes a catalogue command on the leader of the system group. It
// decodes the response into the given variable, unless that is nil.
func (cc *Client) Propose(ctx context.Context, c catalogue.Command, into any) (service.Receipt, error) {
	ctx, cancel := router.WithDefaultTimeout(ctx, 2*cc.cfg.CallTimeout)
	defer cancel()
	var waits error
	backoff := notify.Backoff{Min: cc.cfg.Tick / 16, Max: cc.cfg.Tick}
	for {
		r, err := cc.try(ctx, c)
		if err == nil {
			return r, router.KeepUncertainty(waits, catalogue.ReadAnswer(r, into))
		}
		waits = router.RetryReason(ctx, waits, err)
		// Catalogue commands are idempotent: a command that may have been executed can be
		// sent again.
		if engine.HappenedOf(err) != engine.Maybe && !router.MayTryAnother(err, router.AnyState) {
			return r, waits
		}
		if !notify.Sleep(ctx, backoff.Next()) {
			return r, waits
		}
	}
}

// Change executes a catalogue command and waits until this node's copy of the catalogue
// has the change. If ctx ends before that, change returns known = false.
func (cc *Client) Change(ctx context.Context, c catalogue.Command) (known bool, err error) {
	r, err := cc.Propose(ctx, c, nil)
	if err != nil {
		return false, err
	}
	return cc.Await(ctx, func(v *view.View) bool { return v.State.Number >= r.Token.Number }), nil
}

func (cc *Client) try(ctx context.Context, c catalogue.Command) (service.Receipt, error) {
	t, err := cc.cfg.Router.LookupID(cc.cfg.Identity.SystemID(), service.SystemGroup)
	if err != nil {
		return service.Receipt{}, err
	}
	return cc.cfg.Router.Propose(ctx, t, service.Command{Data: c.Encode()})
}

// ForgetNode removes a node from the catalogue.
func (cc *Client) ForgetNode(ctx context.Context, id engine.NodeID) error {
	_, err := cc.Propose(ctx, catalogue.Command{Op: catalogue.OpForget, Target: id}, nil)
	return err
}

// RecordUpgrade reports whether the catalogue knows a replica's last upgrade now.
func (cc *Client) RecordUpgrade(ctx context.Context, info *service.GroupInfo, m service.MachineStatus) bool {
	if m.UpgradedAt <= info.UpgradedAt {
		return true
	}
	_, err := cc.Change(ctx, catalogue.Command{Op: catalogue.OpUpgrade, ID: info.ID, Machine: m.Machine, At: m.UpgradedAt})
	if err != nil {
		cc.cfg.Log.Warn("the catalogue could not be told of an upgrade yet", "group", info.Name, "err", err)
	}
	return err == nil
}

// Await waits until the given function returns true for the newest view. It returns
// false if ctx or the node ends first.
func (cc *Client) Await(ctx context.Context, want func(*view.View) bool) bool {
	for {
		changed := cc.cfg.Views.Changed()
		if want(cc.cfg.Views.Get()) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-cc.cfg.Running.Done():
			return false
		}
	}
}

const refreshEvery = 200 * time.Millisecond

// Refresh fetches the newest catalogue, unless it was fetched within the last
// refreshEvery. Concurrent callers share one fetch. The fetch does not depend on any
// caller's ctx, so a caller waits no longer than its own deadline and cannot make the fetch
// fail for other callers.
func (cc *Client) Refresh(ctx context.Context) {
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

// Fetch is like refresh, but it returns only after a fetch that began after the call. If the
// catalogue was fetched within the last refreshEvery, it waits until this time has passed. The
// result says whether the fetch has succeeded.
func (cc *Client) Fetch(ctx context.Context) bool {
	called := time.Now()
	for cc.cfg.Running.Err() == nil {
		fetched := cc.lookups.DoChan("catalogue", func() (any, error) {
			notify.Sleep(cc.cfg.Running, refreshEvery-time.Since(cc.refreshed))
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

func (cc *Client) fetchNow() fetchResult {
	r := fetchResult{began: time.Now()}
	r.ok = cc.Renew(cc.cfg.Running)
	cc.refreshed = time.Now()
	return r
}

// Renew fetches the newest catalogue from the system group's leader, within
// CallTimeout. It reports whether it has got it.
func (cc *Client) Renew(ctx context.Context) bool {
	a, err := cc.read(ctx)
	if err != nil {
		return false
	}
	s, err := catalogue.Decode(a.Value)
	if err == nil {
		cc.cfg.Views.Offer(cc.cfg.Replicas.SystemIncarnation(), s)
		cc.cfg.Views.Confirm()
	}
	return err == nil
}

// ConfirmStored renews the catalogue after a restart. The method follow does not learn when it has the newest.
func (cc *Client) ConfirmStored(ctx context.Context) {
	for ctx.Err() == nil && cc.cfg.Views.InDoubt() && !cc.Renew(ctx) {
		notify.Sleep(ctx, cc.cfg.Tick)
	}
}

func (cc *Client) read(ctx context.Context) (service.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, cc.cfg.CallTimeout)
	defer cancel()
	t, err := cc.cfg.Router.LookupID(cc.cfg.Identity.SystemID(), service.SystemGroup)
	if err != nil {
		return service.Answer{}, err
	}
	return cc.cfg.Router.Query(ctx, t, service.ReadQuery{Consistency: service.Linearizable})
}
