package server

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// adapters holds the optional interfaces of a Service.
//
// service.Service is released and cannot get another method, so each later feature has an interface
// of its own. A node implements them all. A program's own Service, or its wrapper around a node, may
// lack any. This file is the only one that asks which it has, and decides what happens without one.
//
// A new interface gets a field here and a line in adapt.
type adapters struct {
	// Without one of these, the request is refused as unsupported.
	accepter      optional[service.Accepter]
	access        optional[service.Access] // also: only the tokens of Config are known
	callers       optional[service.Callers]
	consumers     optional[service.Consumers]
	copier        optional[service.Copier]
	crashPolicies optional[service.CrashPolicies]
	deployer      optional[service.Deployer]
	drainer       optional[service.Drainer]
	events        optional[service.EventSource] // also: only commands end a blocking query
	exporter      optional[service.Exporter]
	finishUpgrade optional[service.Releases]
	health        optional[service.Health] // also: unreadyByStatus answers the probes
	inspector     optional[service.Inspector]
	keys          optional[service.Keys] // but plain HTTP ignores the key
	leaderPlacer  optional[service.LeaderPlacer]
	limitSetter   optional[service.LimitSetter]
	player        optional[service.Player]
	purger        optional[purger]
	quotas        optional[service.Quotas]
	rebalancer    optional[service.Rebalancer]
	releaseStatus optional[service.Releases]
	reserver      optional[service.TerminationReserver]
	reverter      optional[service.Reverter]
	selector      optional[service.Selector]
	shrinker      optional[service.Shrinker]
	sites         optional[service.Sites]
	stateChecker  optional[service.StateChecker]
	switcher      optional[service.Switcher]

	// Without one of these, a fallback does what it can with the methods of Service. None is nil.
	commandLimits commandLimits
	follower      service.Follower
	incarnations  incarnations
	reader        service.AsyncReader
	restorer      service.Restorer
	downgrades    downgradeGuard
	resultLimits  resultLimits
	catalogue     catalogueSource
	rulesSource   rulesSource
	sessions      service.OwnedSessions
	skipper       service.EventSkipper
	upgrader      service.Upgrader
}

func adapt(s service.Service) adapters {
	consumers := orRefuse[service.Consumers](s, "this node does not serve consumers")
	return adapters{
		accepter:      orRefuse[service.Accepter](s, "this node cannot accept a group's state"),
		access:        orRefuse[service.Access](s, "this node cannot keep access rules"),
		callers:       orRefuse[service.Callers](s, "this node serves neither sessions with a timeout nor answers that come later"),
		consumers:     consumers,
		copier:        orRefuse[service.Copier](s, "this node cannot give one group's program to another"),
		crashPolicies: orRefuse[service.CrashPolicies](s, "this node cannot skip commands that crash"),
		deployer:      orRefuse[service.Deployer](s, "this node has no deployed programs"),
		drainer:       orRefuse[service.Drainer](s, "this node cannot drain nodes"),
		events:        orRefuse[service.EventSource](s, "this node does not serve events"),
		exporter:      orRefuse[service.Exporter](s, "this node cannot export groups"),
		finishUpgrade: orRefuse[service.Releases](s, "this node cannot finish an upgrade"),
		health:        orRefuse[service.Health](s, "this service does not judge the health of its cluster"),
		inspector:     orRefuse[service.Inspector](s, "this node cannot look into machines"),
		keys:          orRefuse[service.Keys](s, "this node does not know idempotency keys"),
		leaderPlacer:  orRefuse[service.LeaderPlacer](s, "this node cannot place leaders"),
		limitSetter:   orRefuse[service.LimitSetter](s, "this node cannot change limits"),
		player:        orRefuse[service.Player](s, "this node cannot play exports"),
		purger:        orRefuse[purger](s, "this node cannot purge a group"),
		quotas:        orRefuse[service.Quotas](s, "this node cannot set quotas"),
		rebalancer:    orRefuse[service.Rebalancer](s, "this node cannot rebalance"),
		releaseStatus: orRefuse[service.Releases](s, "this node cannot tell the releases of nodes"),
		reserver:      orRefuse[service.TerminationReserver](s, "this node cannot reserve a termination"),
		reverter:      orRefuse[service.Reverter](s, "this node cannot revert an upgrade"),
		selector:      orRefuse[service.Selector](s, "this node cannot look into machines"),
		shrinker:      orRefuse[service.Shrinker](s, "this node cannot shrink files"),
		sites:         orRefuse[service.Sites](s, "this node knows nothing of sites"),
		stateChecker:  orRefuse[service.StateChecker](s, "this node cannot check states"),
		switcher:      orRefuse[service.Switcher](s, "this node cannot switch engines"),

		commandLimits: orElse[commandLimits](s, unknownLimits{}),
		follower:      orElse[service.Follower](s, byNumbers{s}),
		incarnations:  orElse[incarnations](s, firstIncarnation{}),
		reader:        orElse[service.AsyncReader](s, singleReads{s}),
		restorer:      oldestRestore{s},
		downgrades:    orElse[downgradeGuard](s, unguardedDowngrades{}),
		resultLimits:  orElse[resultLimits](s, unknownLimits{}),
		catalogue:     orElse[catalogueSource](s, knownRules{}),
		rulesSource:   orElse[rulesSource](s, knownRules{}),
		sessions:      orElse[service.OwnedSessions](s, unownedSessions{s}),
		skipper:       orElse[service.EventSkipper](s, uncountedSkips{consumers}),
		upgrader:      orElse[service.Upgrader](s, plainUpgrades{s}),
	}
}

// optional is an interface of the Service, or the error for requests that need it.
type optional[T any] struct {
	value   T
	refusal error
}

func (o optional[T]) get() (T, error) { return o.value, o.refusal }

func orRefuse[T any](s service.Service, why string) optional[T] {
	if value, ok := s.(T); ok {
		return optional[T]{value: value}
	}
	return optional[T]{refusal: engine.ErrUnsupported.Because("%s", why)}
}

func orElse[T any](s service.Service, fallback T) T {
	if value, ok := s.(T); ok {
		return value
	}
	return fallback
}

// commandLimits and resultLimits return a group's limit, or 0 if the node does not know it.
type (
	commandLimits interface{ CommandBytes(group string) int }
	resultLimits  interface{ ResultBytes(group string) int }
)

type unknownLimits struct{}

func (unknownLimits) CommandBytes(string) int { return 0 }
func (unknownLimits) ResultBytes(string) int  { return 0 }

// incarnations has framework.Node's method of that name.
type incarnations interface{ Incarnation() uint32 }

type firstIncarnation struct{}

func (firstIncarnation) Incarnation() uint32 { return 0 }

// downgradeGuard has framework.Node's method of that name.
type downgradeGuard interface{ RefusesDowngrades() bool }

type unguardedDowngrades struct{}

func (unguardedDowngrades) RefusesDowngrades() bool { return false }

// rulesSource has framework.Node's method of that name.
type rulesSource interface{ KnowsAccessRules() bool }

// catalogueSource has framework.Node's method of that name.
type catalogueSource interface{ HasCatalogue() bool }

type knownRules struct{}

func (knownRules) HasCatalogue() bool { return true }

func (knownRules) KnowsAccessRules() bool { return true }

// byNumbers follows a group by the numbers of its commands. It does not notice a new history.
type byNumbers struct{ s service.Service }

func (b byNumbers) TailFrom(ctx context.Context, group string, from service.Token, each func(service.TailEntry) error) error {
	return b.s.Tail(ctx, group, from.Number, each)
}

func (b byNumbers) WaitAfter(ctx context.Context, group string, after service.Token) (service.Token, error) {
	number, err := b.s.WaitIndex(ctx, group, after.Number)
	return service.Token{History: after.History, Number: number}, err
}

// singleReads runs each query in a goroutine of its own.
type singleReads struct{ s service.Service }

func (r singleReads) QueryAsync(ctx context.Context, group string, queries []service.ReadQuery, done func(int, service.Answer, error)) {
	for i := range queries {
		go func() {
			a, err := r.s.Query(ctx, group, queries[i])
			done(i, a, err)
		}()
	}
}

// oldestRestore calls the oldest method that can do a restore, even if the Service has a newer one: a
// wrapper around a node may have replaced only the old one. A Service that is no Restorer does not check versions.
type oldestRestore struct{ s service.Service }

func (o oldestRestore) Restore(ctx context.Context, group string, r io.Reader, how service.RestoreOptions) (service.SnapshotReport, error) {
	if s, ok := o.s.(service.Restorer); ok && how != (service.RestoreOptions{OnlyEmpty: how.OnlyEmpty}) {
		return s.Restore(ctx, group, r, how)
	}
	if !how.OnlyEmpty {
		return o.s.RestoreBackup(ctx, group, r)
	}
	if s, ok := o.s.(service.EmptyRestorer); ok {
		return s.RestoreEmpty(ctx, group, r)
	}
	return service.SnapshotReport{}, engine.ErrUnsupported.Because("this node cannot restore only groups without data")
}

// unownedSessions lets any caller close a session.
type unownedSessions struct{ s service.Service }

func (u unownedSessions) CloseSessionAs(ctx context.Context, group string, id service.SessionID, _ service.Owner) error {
	return u.s.CloseSession(ctx, group, id)
}

// uncountedSkips drops events without telling how many.
type uncountedSkips struct{ consumers optional[service.Consumers] }

func (u uncountedSkips) SkipEvents(ctx context.Context, group, consumer string, through service.EventID) (int, error) {
	svc, err := u.consumers.get()
	if err != nil {
		return 0, err
	}
	return service.DroppedUnknown, svc.ChangeConsumer(ctx, group, service.ConsumerChange{Op: service.ConsumerSkip, Consumer: consumer, Event: through})
}

// plainUpgrades refuses dry runs and replays. It ignores the other options, as an earlier release does.
type plainUpgrades struct{ s service.Service }

func (p plainUpgrades) UpgradeWith(ctx context.Context, group, machine string, o service.UpgradeOptions) (service.UpgradeReport, error) {
	if o.DryRun || o.Replay {
		return service.UpgradeReport{}, engine.ErrUnsupported.Because("this node has no dry run of an upgrade, and no replay")
	}
	return p.s.Upgrade(ctx, group, machine)
}

func (p plainUpgrades) ResolveDropping(ctx context.Context, group string, r service.Resolution, _ []string) error {
	return p.s.Resolve(ctx, group, r)
}
