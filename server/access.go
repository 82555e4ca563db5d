package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/protocol/owners"
)

// need is the permission that a route or gRPC method requires, and the scope of its requests.
// The tables in routes.go and rpc.go define the need of each route and method. With the zero
// value, every request is refused.
type need struct {
	permission permission
	about      scope
}

// public is for routes and methods that anybody may use without a token.
var public = need{anyone, noData}

// permission is a level of rights: a request needs one, and a token grants one. Each level
// includes the levels before it.
type permission uint8

const (
	anyone permission = iota // needs no token
	reader
	writer
	admin
)

// scope is the kind of data that a request is about.
type scope uint8

const (
	undecided scope = iota
	// noData is for requests that are not about a group's or the cluster's data. Any access rule
	// with the needed permission is enough. Stream has this scope, too, because batch.go checks
	// its commands and queries when they arrive.
	noData
	// clusterData is about the cluster or this node.
	clusterData
	// groupStatus is about a group's replicas, sessions and command numbers. An access rule
	// for some of the group's keys is enough.
	groupStatus
	// groupData is about all data of a group. An access rule for only some of the group's
	// keys is not enough.
	groupData
	// groupHistory is about a group's log and the results of its commands, which have deleted data: see sender.since.
	groupHistory
	// keyData is about the keys or the name in one command or query: see checkLimited.
	keyData
	// topicData is about the events of some topics: see checkTopic.
	topicData
	// consumerData is about fetching and acknowledging for one consumer: see checkConsumer.
	consumerData
)

// caller is the holder of a token or client certificate.
type caller struct {
	name  string     // for the audit log
	all   permission // the caller's rights to the cluster and all groups
	rules []service.AccessRule
	added int64         // see service.Grant.Since
	owner service.Owner // of its sessions; zero if everybody is an administrator
	// These are nil without a limit. The last two are for the upkeep of sessions.
	rate, listings, keepAlives, endings *rateLimit
	isEverybody                         bool // the server has no tokens
	isSuspended                         bool // see Server.SetTokensSuspending
	// The context "life" ends when the caller is removed or its access rules change. The
	// context is nil if that cannot happen.
	life context.Context
	end  context.CancelFunc
}

// fileCaller is the holder of a token from the file of a setting. All tokens of one file have the same
// sessions, so a new line replaces an old one without a loss. No grant can have their owner's name.
func fileCaller(setting string, all permission) *caller {
	return &caller{name: setting, all: all, owner: owners.OfFile(setting)}
}

// listingsMin is the least rate limit for lists of nodes. Even an idle client asks for one every ten seconds.
const listingsMin = 100

func grantCaller(g *service.Grant) *caller {
	return &caller{
		name: g.Name, rules: g.Rules, added: g.Since, owner: service.OwnerOf(g.OwnerName()), rate: newRateLimit(g, "requests", 0),
		keepAlives: newRateLimit(g, "keep-alives", keepAlivesMin), endings: newRateLimit(g, "ends of sessions and calls", 0),
		listings: newRateLimit(g, "lists of nodes", listingsMin),
	}
}

// sameAs reports whether two callers have the same name and the same rights.
func (c *caller) sameAs(o *caller) bool {
	return c.name == o.name && c.all == o.all && slices.Equal(c.rules, o.rules) && c.added == o.added &&
		c.owner == o.owner && c.rate.perSecond() == o.rate.perSecond()
}

var permissionOf = map[service.Right]permission{service.MayRead: reader, service.MayReadHistory: reader, service.MayWrite: writer, service.MayAdmin: admin}

// sender is who sent a request, and how. The zero sender may use only what is public.
type sender struct {
	*caller
	// most is the highest permission that this request can have, even if the caller has a
	// higher one: see tokenOf.
	most permission
	// unknown replaces errUnauthenticated if the request's credential may soon be valid.
	unknown error
	// tokenless is nil if the server has tokens.
	tokenless *tokenless
}

// who returns the sender's name, or "" if it has no valid token or certificate.
func (s sender) who() string {
	if s.caller == nil {
		return ""
	}
	return s.name
}

// ended returns a channel that is closed when the sender's rights change. It returns nil if
// they never change.
func (s sender) ended() <-chan struct{} {
	if s.caller == nil || s.life == nil {
		return nil
	}
	return s.life.Done()
}

// known makes the checks that do not depend on the group, and returns an error if one fails. The
// method "check" also evaluates the access rules.
func (s sender) known(n need) error {
	switch {
	case n.about == undecided:
		return engine.ErrDenied.Because("this is not allowed to anybody")
	case n.permission == anyone:
		return nil
	case s.caller == nil:
		return cmp.Or(s.unknown, error(errUnauthenticated))
	case n.permission > s.most:
		return engine.ErrDenied.Because("a browser may only read; other clients send 'Authorization: Bearer TOKEN'")
	case s.all < n.permission && len(s.rules) == 0:
		return engine.ErrDenied.Because("this needs the administrator token; the request's token is read-only")
	}
	return s.tokenless.check(n)
}

// check returns an error if the sender's rights to this group are not sufficient for n. If the
// result "limited" is true, the sender has rights to some keys or names only, and the request must also
// pass checkLimited, checkTopic or checkConsumer.
func (s sender) check(n need, group string) (limited bool, err error) {
	if err := s.known(n); err != nil || n.permission == anyone || s.all >= n.permission {
		return false, err
	}
	if n.about == groupHistory && s.since(group, "") != 0 {
		return false, engine.ErrDenied.Because("access %q does not include the right to read the history of group %s, which has deleted data: "+
			"add --history to its rules with 'diarchy access change'", s.name, quote(group))
	}
	for i := range s.rules {
		switch coverageOf(&s.rules[i], n, group) {
		case coversAll:
			return false, nil
		case coversSome:
			limited = true
		case coversNone:
		}
	}
	if limited {
		return true, nil
	}
	return false, s.refusal(n, group)
}

// coverage says which of the requests with one need a rule allows.
type coverage uint8

const (
	coversNone coverage = iota
	coversSome          // it depends on the keys, the topic or the name
	coversAll
)

func coverageOf(r *service.AccessRule, n need, group string) coverage {
	switch {
	case r.IsNarrow():
		return narrowCoverageOf(r, n, group)
	case permissionOf[r.Right] < n.permission:
		return coversNone
	case n.about == noData, n.about == clusterData && r.Groups == "*" && r.Keys == "":
		return coversAll
	case n.about == clusterData, !r.Covers(group):
		return coversNone
	case r.Keys == "", n.about == groupStatus:
		return coversAll
	case n.about == keyData, n.about == topicData:
		return coversSome
	}
	return coversNone
}

// mayLocate reports whether the sender may learn which nodes have a group. Any right to the group is enough.
func (s sender) mayLocate(group string) bool {
	_, err := s.check(need{reader, groupStatus}, group)
	if err != nil {
		_, err = s.check(toConsume, group)
	}
	return err == nil
}

func (s sender) refusal(n need, group string) error {
	right := [...]string{reader: "read", writer: "write", admin: "administer"}[n.permission]
	if n.about == consumerData {
		right = "consume from"
	}
	if n.about == clusterData || group == "" {
		return engine.ErrDenied.Because("access %q does not include the right to %s the cluster (groups \"*\")", s.name, right)
	}
	return engine.ErrDenied.Because("access %q does not include the right to %s group %s", s.name, right, quote(group))
}

// letIn applies the limits of a caller to a request that passed the check of its rights. A stream
// counts its commands, queries or watches against the rate limit instead.
func (s *Server) letIn(r *http.Request, who sender) error {
	if s.isStopping() {
		return errStopping
	}
	if who.caller == nil || r.URL.Path == healthCheck {
		return nil
	}
	if err := s.places.claim(r.Context(), who.caller, clientOf(who.caller, r.RemoteAddr)); err != nil {
		return err
	}
	switch r.URL.Path {
	case directPath, pb.DiarchyStreamProcedure, pb.DiarchyWatchKeysProcedure:
		return nil
	case pb.DiarchyListNodesProcedure:
		return who.listings.take()
	}
	switch tabOf(r.Context()).upkeep {
	case keepsAlive:
		return who.keepAlives.take()
	case letsGo:
		return who.endings.take()
	default:
		return who.rate.take()
	}
}

// checkKeys checks a command or query of a sender who has rights to some keys only. It
// returns an error if the command or query uses other keys, or if its keys cannot be
// determined.
func (s *Server) checkKeys(ctx context.Context, who sender, group string, data []byte) error {
	if machine, err := s.machineOf(ctx, group); err != nil {
		return err
	} else if machine.name != kv.Name {
		return engine.ErrDenied.Because("access %q is limited to keys, and group %s does not run the key-value machine", who.name, quote(group))
	}
	uses, err := kv.Uses(data)
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	for _, u := range uses {
		right := reader
		if u.Write {
			right = writer
		}
		if !who.hasRule(right, group, u.Key) {
			what := "key"
			if u.Prefix {
				what = "all keys that begin with"
			}
			return engine.ErrDenied.Because("access %q does not include the right to %s %s %s of group %s",
				who.name, [...]string{reader: "read", writer: "write"}[right], what, quote(u.Key), quote(group))
		}
	}
	return nil
}

// hasRule reports whether a rule allows a key, and so also all keys that begin with it.
func (s sender) hasRule(right permission, group, key string) bool {
	return slices.ContainsFunc(s.rules, func(r service.AccessRule) bool {
		return permissionOf[r.Right] >= right && r.Covers(group) && strings.HasPrefix(key, r.Keys)
	})
}

// since returns the time before which the sender may see no change of the keys or topics with a prefix, in Unix
// nanoseconds. It is 0 if the sender's right to read them includes their history.
func (s sender) since(group, prefix string) int64 {
	if s.caller == nil || s.added == 0 || slices.ContainsFunc(s.rules, func(r service.AccessRule) bool {
		return (r.IsForHistory() || r.Right == service.MayAdmin) && r.Covers(group) && strings.HasPrefix(prefix, r.Keys)
	}) {
		return 0
	}
	return s.added
}

// boundQuery returns a client's query as the state machine gets it. The query of a watch reads past changes, so it
// gets the sender's bound.
func (s sender) boundQuery(ctx context.Context, srv *Server, group string, query []byte) ([]byte, error) {
	if s.since(group, "") == 0 {
		return query, nil
	}
	bounded := kv.WatchSince(query, s.added)
	if bounded == nil {
		return query, nil
	}
	if uses, err := kv.Uses(query); err == nil && s.since(group, uses[0].Key) == 0 {
		return query, nil
	}
	switch machine, err := srv.machineOf(ctx, group); {
	case err != nil:
		return nil, err
	case machine.name == kv.Name:
		return bounded, nil
	case !machine.isCurrent:
		return nil, s.errUnchecked(group)
	}
	return query, nil
}

// errUnchecked is an error that clients retry, unlike a denial.
func (s sender) errUnchecked(group string) error {
	return engine.ErrMachineDown.Because("access %q cannot be checked until the state machine of group %s has started", s.name, quote(group))
}

// checkTopic checks the sender's right to the events of a topic, or of the topics that begin with it. A rule
// for some keys allows the topics that begin as these do, whatever the machine is.
func (s sender) checkTopic(group, topic string) error {
	limited, err := s.check(need{reader, topicData}, group)
	if limited && !s.hasRule(reader, group, topic) {
		return engine.ErrDenied.Because("access %q does not include the right to read topic %s of group %s", s.name, quote(topic), quote(group))
	}
	return err
}

// checkData checks the sender's rights to a command or query that did not come through a
// Stream.
func (s *Server) checkData(ctx context.Context, who sender, p permission, group string, data []byte) error {
	limited, err := who.check(need{p, keyData}, group)
	if limited {
		err = s.checkLimited(ctx, who, p, group, data)
	}
	return err
}

// closeSession closes a session, unless it is another caller's.
func (s *Server) closeSession(ctx context.Context, who sender, group string, id service.SessionID) error {
	return s.svc.CloseSession(ctx, group, id, who.owner)
}

// errAccessChanged ends the running requests of a sender whose rights have changed.
var errAccessChanged = engine.ErrStopped.Because("the rights of this token or certificate have changed: send the request again")

// whileAllowed returns a context that ends when the sender's rights change.
func whileAllowed(ctx context.Context, who sender) (context.Context, func()) {
	if who.ended() == nil {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	unhook := context.AfterFunc(who.life, func() { cancel(errAccessChanged) })
	return ctx, func() { unhook(); cancel(nil) }
}

// accessEnded returns errAccessChanged if the context ended because the sender's rights
// changed, else nil.
func accessEnded(ctx context.Context) error {
	if context.Cause(ctx) == errAccessChanged { //nolint:errorlint // whileAllowed sets exactly this error as the cause
		return errAccessChanged
	}
	return nil
}
