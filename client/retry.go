package client

import (
	"context"
	"errors"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
)

// try is the state of one call and its retries.
type try struct {
	// foundOtherCluster: "last" is from another cluster at a configured address. That tells more than that other nodes are away.
	foundOtherCluster bool

	g       *Group   // nil for calls that concern no group
	session *Session // nil unless the call is a command in a session
	// toLeader: only the leader can answer. Other nodes are told not to forward the request,
	// so that the client learns the leader's address.
	toLeader bool
	// retrySafe: a retry cannot execute the request twice, even if an earlier attempt took
	// effect.
	retrySafe bool
	// readOnly: the call changes nothing, so a lost answer does no harm.
	readOnly bool
	// firstNodeOnly: the call is about the node at Config.Addresses[0]; no other node
	// can answer.
	firstNodeOnly bool
	// follows: the call is part of a tail, watch or wait. These seldom have a deadline, so the
	// call ends by itself when no node with a leader is found for leaderlessMax.
	follows bool
	// polls: the node answers each attempt within heartbeatEvery, and the caller may have no deadline.
	polls bool
	// quick: a healthy node answers at once, and a second attempt costs little.
	quick bool
	// prefer is the address for the first attempt, unless that is silent or unproven; may be empty.
	prefer string
	// answeredBy is the address at which the call has succeeded.
	answeredBy string

	began     time.Time
	nodeIndex uint32
	tries     int
	hops      int  // successive redirects to a leader that were followed without a pause
	misfits   int  // successive attempts that failed because of a wrong setting
	unreached int  // successive attempts that found no node to use
	maybe     bool // an earlier attempt may have taken effect
	forward   bool // let another node forward: the client cannot reach the leader
	explore   bool // a node has failed, so addresses that were never tried are worth an attempt
	last      *Error
	obstacle  *Error // the last error in which a node has said what is wrong
	// leaderless is when a node first said that it has no leader, in the present series of failures.
	// failed is the time of the last failure.
	leaderless, failed time.Time
	briefUntil         time.Time // the end of the retries by the rule pb.Briefly; zero before the first
}

// brieflyFor is the time of the rule pb.Briefly.
const brieflyFor = 2 * time.Second

// leaderlessMax: see try.follows. A node has itself waited some seconds before it says that it has
// no leader.
const leaderlessMax = 5 * time.Second

// followReadMax is how long a node may work on a read of a watch, before the client tries another
// one. A node that has just been cut off would hold the read much longer.
const followReadMax = 3 * time.Second

// hopsMax limits how many redirects to a leader are followed without a pause.
const hopsMax = 3

func (c *Client) newTry(g *Group, toLeader, retrySafe bool) *try {
	return &try{g: g, toLeader: toLeader, retrySafe: retrySafe, began: time.Now(), nodeIndex: c.nextNode.Load()}
}

// pick chooses the next node to try. If noForward is true, that node must not forward the
// request.
func (t *try) pick(c *Client) (n *node, noForward bool, e *Error) {
	if t.firstNodeOnly {
		n, e = c.firstNode()
		return n, false, e
	}
	if t.prefer != "" && t.tries == 0 {
		if n, e = c.node(t.prefer); e != nil || n.isPreferred() {
			return n, false, e
		}
	}
	if t.toLeader && !t.forward {
		if addr := t.g.leaderAddr(); addr != "" {
			if n, e = c.node(addr); e != nil || n.isPreferred() || !c.hasOthers() {
				return n, true, e
			}
			if n.isProven() || !t.g.forwarding() { // an unproven one is used as soon as its probe succeeds
				t.g.dropLeader(addr)
			}
		}
		noForward = !t.g.forwarding()
	}
	n, e = c.nodeAt(t.nodeIndex, t.explore)
	return n, noForward, e
}

// reach picks the node for a call that streams, and waits until that node answers.
func (t *try) reach(ctx context.Context, c *Client) (*node, *Error) {
	n, _, e := t.pick(c)
	if e == nil {
		_, e = n.reach(ctx, !c.hasOthers())
	}
	return n, e
}

func (t *try) succeeded(c *Client, n *node, noForward bool) {
	t.answeredBy = n.addr
	switch {
	case t.firstNodeOnly:
	case !t.toLeader:
		c.nextNode.Store(t.nodeIndex)
	case noForward:
		t.g.setLeader(n.addr)
		t.g.endForwarding()
	case t.forward:
		t.g.setForwarding()
	}
}

// afterFailure decides whether to retry. If so, it pauses if necessary, and returns nil.
// Otherwise it returns the error for the caller.
func (t *try) afterFailure(ctx context.Context, c *Client, n *node, e *Error) *Error {
	t.tries++
	if t.last == nil || !t.uninformative(e) || t.uninformative(t.last) && !t.foundOtherCluster {
		t.last = e
		t.foundOtherCluster = e.Code == pb.CodeOtherCluster && n != nil && n.configured
	}
	if redirect := e.Code == pb.CodeNotLeader && e.Leader != ""; !redirect && !t.uninformative(e) && !isUnanswered(e) {
		t.obstacle = e
	}
	t.noteUnreached(c, e)
	rule := pb.RowOf(e.Code).Retry
	if t.follows && e.Code == pb.CodeDeadline { // see followReadMax
		rule = pb.Elsewhere
	}
	ambiguous := e.Happened == Maybe
	if !e.permanent {
		t.misfits = 0
	}
	t.maybe = t.maybe || ambiguous && !isExpiry(e)
	switch {
	case ctx.Err() != nil || e.Code == pb.CodeClosed:
		return t.giveUp(ctx)
	case rule == pb.Return, ambiguous && !t.retrySafe, rule == pb.Briefly && !t.waitsOn(time.Now()):
		return t.finalError(e)
	case t.follows && t.noteLeaderless(e, time.Now()) > leaderlessMax:
		return t.finalError(&Error{Code: pb.CodeNoQuorum, Message: "no node that answers reaches a leader: " + e.Error()})
	case e.permanent:
		if t.explore { // the attempt before that may be at the leader or a substitute, out of turn
			t.misfits++
		}
		if t.firstNodeOnly || t.misfits >= c.nodeCount() {
			return t.finalError(e)
		}
		t.tryAnother(n)
		return nil
	case e.slow:
		t.tryAnother(n)
		c.probeAvoided()
		return nil // no further pause: this node has taken long enough
	case e.Code == pb.CodeNotLeader:
		if t.followLeader(c, n, e) {
			return nil
		}
	case rule == pb.Elsewhere, rule == pb.InSession:
		t.tryAnother(n)
	}
	if rule == pb.Elsewhere && e.Code != pb.CodeUnavailable {
		c.redialSole()
	}
	c.probeAvoided()
	pause := backoff(c.cfg.PauseMin, c.cfg.PauseMax, min(t.tries, 16))
	if e.RetryAfter > 0 {
		deadline, _ := ctx.Deadline()
		var worthwhile bool
		if pause, worthwhile = pacing.AfterRejection(e.RetryAfter, t.began, deadline); !worthwhile {
			return t.finalError(e)
		}
	}
	if !notify.SleepWhile(ctx, c.ctx, pause) {
		return t.giveUp(ctx)
	}
	return nil
}

func (t *try) noteUnreached(c *Client, e *Error) {
	if e.Code != pb.CodeUnavailable && e.Code != pb.CodeOtherCluster && e.Code != pb.CodeSuperseded {
		t.unreached = 0
	} else if t.unreached++; t.follows && t.unreached >= unreachedMax {
		c.reportOutage(e)
	}
}

// waitsOn reports whether the rule pb.Briefly allows another attempt. To give up would end an ordered
// session, or leave the caller in doubt about an earlier attempt.
func (t *try) waitsOn(now time.Time) bool {
	if t.g == nil { // an administrative call, such as an upgrade, would repeat all its work
		return false
	}
	if t.briefUntil.IsZero() {
		t.briefUntil = now.Add(brieflyFor)
	}
	return now.Before(t.briefUntil) || t.maybe || t.session != nil && t.session.ordered
}

// noteLeaderless records a failure. If the node has no leader, or got no answer from it, the result
// is how long nodes have failed so. An attempt that has lasted for leaderlessMax has followed a
// healthy node, so the time begins anew after it.
func (t *try) noteLeaderless(e *Error, now time.Time) time.Duration {
	if now.Sub(t.failed) > leaderlessMax {
		t.leaderless = time.Time{}
	}
	t.failed = now
	if e.Code != pb.CodeNoQuorum && e.Code != pb.CodeDeadline && (e.Code != pb.CodeNotLeader || e.Leader != "") {
		return 0
	}
	if t.leaderless.IsZero() {
		t.leaderless = now
	}
	return now.Sub(t.leaderless)
}

// uninformative reports whether an error says only that no node answered. An earlier error
// from a node then tells more about the cause.
func (t *try) uninformative(e *Error) bool {
	return (t.readOnly || e.Happened == No) && (e.Code == pb.CodeUnavailable || e.Code == pb.CodeOtherCluster || contextCause(e) != nil)
}

// isUnanswered reports whether an attempt has ended only because its time ran out or its answer was lost.
func isUnanswered(e *Error) bool {
	return e.Code == pb.CodeDeadline || e.Code == pb.CodeOutcomeUnknown
}

// isExpiry: a node refused this attempt because the session had expired. The refusal
// tells nothing about earlier attempts.
func isExpiry(e *Error) bool { return e.Code == pb.CodeSessionExpired }

// followLeader acts on a NotLeader error. It returns true if the retry needs no pause.
func (t *try) followLeader(c *Client, n *node, e *Error) bool {
	if !t.toLeader {
		t.tryAnother(n)
		return false
	}
	if e.LeaderAddr != "" && e.LeaderAddr != n.addr {
		leader, err := c.node(e.LeaderAddr)
		if err != nil {
			return true // the client is closed: pick returns the error
		}
		switch silence := leader.silence(); {
		case !leader.isProven():
			t.g.setForwarding()
			t.g.setLeader(e.LeaderAddr)
			leader.probe()
			if t.hops > 0 { // this node may be unable to forward
				t.tryAnother(n)
			}
		case silence == 0:
			t.g.setLeader(e.LeaderAddr)
		case silence < t.leaderSilenceMax():
			t.nodeIndex, t.explore = t.nodeIndex+1, true
			return false // wait until a new leader is elected or the old one answers again
		default:
			// The other nodes still follow this leader: only this client gets no answer
			// from the leader.
			t.forward = true
			leader.probe()
		}
		t.hops++
		return t.hops <= hopsMax
	}
	t.tryAnother(n)
	if e.Leader != "" && e.LeaderAddr == "" {
		// The leader is known but its address is not: let other nodes forward.
		t.forward = true
		t.hops++
		return t.hops <= hopsMax
	}
	t.hops = 0
	return false
}

// leaderSilenceMax is how long a leader may be silent before the client lets other nodes
// forward. If the leader has failed, the client may never learn whether a forwarded command
// was executed. So for commands that are not safe to retry the limit is longer: by then, the
// group has normally replaced a failed leader.
func (t *try) leaderSilenceMax() time.Duration {
	if t.retrySafe {
		return 500 * time.Millisecond
	}
	return 5 * time.Second
}

// tryAnother makes the next attempt use another node. If the attempt at the leader failed
// with an error, other nodes are asked to forward, because they may reach the leader. If the
// leader's answer is overdue, they are asked who leads now.
func (t *try) tryAnother(n *node) {
	t.explore = true
	if t.toLeader && t.g.dropLeader(n.addr) {
		t.forward = n.silence() == 0
		return
	}
	t.forward = false
	t.nodeIndex++
}

// finalError is the error for the caller. It covers all attempts: if an earlier attempt may
// have taken effect, the outcome is Maybe, even if the last attempt certainly failed. If the
// last attempt was cut short, the message also tells what the call has been waiting for.
func (t *try) finalError(e *Error) *Error {
	if t.obstacle != nil && isUnanswered(e) {
		e = new(*e)
		e.Message = e.Error() + "; before that: " + t.obstacle.Error()
	}
	if t.readOnly {
		r := *e
		r.Happened = No
		return &r
	}
	if t.maybe {
		return afterDoubt(e)
	}
	return e
}

// afterDoubt returns the error of a call's last attempt, if an earlier one may have taken effect.
func afterDoubt(e *Error) *Error {
	if e.Happened != No || e.Code == pb.CodeSkipped { // that is the outcome of all attempts
		return e
	}
	return &Error{Code: e.Code, Happened: Maybe, Message: e.Error() + " (an earlier attempt may have taken effect)",
		Leader: e.Leader, LeaderAddr: e.LeaderAddr, Index: e.Index, RetryAfter: e.RetryAfter, LastEvent: e.LastEvent, cause: e.cause}
}

// giveUp is the error of a call whose context or client has ended.
func (t *try) giveUp(ctx context.Context) *Error {
	e := t.last
	cause := context.Cause(ctx)
	if ctx.Err() != nil {
		cause = ctx.Err()
	}
	out := &Error{Code: e.Code, Happened: e.Happened, Message: e.Error(), Leader: e.Leader, LeaderAddr: e.LeaderAddr, Index: e.Index, RetryAfter: e.RetryAfter, LastEvent: e.LastEvent, cause: cause}
	if cause != nil && e.cause == nil {
		out.Message = cause.Error() + ", last: " + e.Error()
		if errors.Is(cause, context.DeadlineExceeded) {
			out.Message = "the time ran out: " + e.Error()
		}
	}
	return t.finalError(out)
}

// callStream runs one command or query, with retries. All commands and queries share one
// stream to each node. callStream fills in r's group, deadline, retrySafe and noForward.
func (g *Group) callStream(ctx context.Context, t *try, r request) (answer, *Error) {
	r.group = g.name
	deadline, _ := ctx.Deadline()
	r.retrySafe = t.retrySafe
	for {
		n, noForward, e := t.pick(g.c)
		if e != nil {
			return answer{}, t.finalError(e)
		}
		r.noForward, r.deadline = noForward, deadline
		if t.follows && (deadline.IsZero() || time.Until(deadline) > followReadMax) {
			r.deadline = time.Now().Add(followReadMax)
		}
		var ans answer
		s, e := n.stream(ctx, !g.c.hasOthers())
		if e == nil && r.key != "" {
			e = g.c.keys.require(ctx, g.c)
		}
		if e == nil {
			ans, e = s.do(ctx, r)
		}
		if e == nil {
			t.succeeded(g.c, n, noForward)
			return ans, nil
		}
		if t.session != nil {
			e = t.session.afterAttempt(r.seq, e)
		}
		if end := t.afterFailure(ctx, g.c, n, e); end != nil {
			return answer{}, end
		}
		if t.session != nil {
			if !t.session.awaitTurn(ctx, r.seq) {
				return answer{}, t.giveUp(ctx)
			}
			r.acked = t.session.window.AckedBelow()
		}
		if g.c.cfg.OnRetry != nil {
			g.c.cfg.OnRetry(e)
		}
	}
}

// unary makes a call that is neither a command nor a query, so it does not use the stream to
// a node. The node forwards it to the leader if needed.
func unary[Req, Res any](ctx context.Context, c *Client, retrySafe bool, req *Req,
	call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	return unaryWith(ctx, c, c.newTry(nil, false, retrySafe), req, call)
}

// read is like the function unary, for calls that change nothing.
func read[Req, Res any](ctx context.Context, c *Client, req *Req,
	call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	t := c.newTry(nil, false, true)
	t.readOnly = true
	return unaryWith(ctx, c, t, req, call)
}

// onFirstNode is like the function unary, but only the node at Config.Addresses[0] may
// answer.
func onFirstNode[Req, Res any](ctx context.Context, c *Client, readOnly bool, req *Req,
	call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	t := c.newTry(nil, false, true)
	t.firstNodeOnly, t.readOnly = true, readOnly
	return unaryWith(ctx, c, t, req, call)
}

// checkText refuses a request that cannot be encoded. Later, that would look like a lost answer.
func checkText(m proto.Message) *Error {
	if _, err := proto.Marshal(m); err != nil {
		return &Error{Code: pb.CodeInvalid, Message: "a name or another text in the request is not UTF-8", cause: err}
	}
	return nil
}

func unaryWith[Req, Res any](ctx context.Context, c *Client, t *try, req *Req,
	call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	if m, ok := any(req).(proto.Message); ok {
		if e := checkText(m); e != nil {
			return nil, e
		}
	}
	for {
		n, _, e := t.pick(c)
		if e != nil {
			return nil, t.finalError(e)
		}
		var res *Res
		stopDialing := func() {}
		if t.quick {
			stopDialing = n.dialer.start(ctx, n.addr)
		}
		e = n.callUnary(ctx, t.firstNodeOnly || !c.hasOthers(), func(ctx context.Context) (err error) {
			if limit := t.attemptMax(n); limit > 0 {
				var end context.CancelCauseFunc
				ctx, end = context.WithCancelCause(ctx)
				defer end(nil)
				defer expectWithin(limit, end).stop()
			}
			res, err = call(n.rpc, ctx, req)
			return err
		})
		stopDialing()
		if e == nil {
			t.succeeded(c, n, false)
			return res, nil
		}
		if e = t.afterFailure(ctx, c, n, e); e != nil {
			return nil, e
		}
	}
}
