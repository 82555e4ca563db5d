package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm"
)

// Token names a state of a group: the number of a command, and the history that it belongs to.
// A restored backup begins a new history. A read with a token waits until the replica that
// answers the read has applied that command.
type Token struct {
	History [16]byte
	Number  uint64
}

func (t Token) pb() *pb.Token {
	if t == (Token{}) {
		return nil
	}
	return &pb.Token{History: append([]byte(nil), t.History[:]...), Number: t.Number}
}

// Result is the answer to a command that was executed.
type Result struct {
	// Token names the state after the command; Token.Number is the command's number. If the
	// answer came later, it is the state in which the machine answered.
	Token Token
	Value []byte
	// Duplicate is true when an earlier attempt, or an earlier call with the same idempotency key, had already executed the command.
	Duplicate bool
}

// Consistency says how current the result of a read must be.
type Consistency uint8

// The levels of consistency, the strictest first.
const (
	// Linearizable reads see every command that completed before the read began.
	Linearizable Consistency = iota
	// FromLeader reads the leader's applied state without confirming its leadership
	// with a quorum.
	FromLeader
	// Stale reads the applied state of any node. The answer's Token and Age tell how old that
	// state is.
	Stale
)

var levelPB = [...]pb.Consistency{
	pb.Consistency_CONSISTENCY_LINEARIZABLE, pb.Consistency_CONSISTENCY_LEADER, pb.Consistency_CONSISTENCY_STALE,
}

func (c Consistency) String() string { return [...]string{"linearizable", "leader", "stale"}[c] }

// ReadOptions say how to read. The zero value is a linearizable read.
type ReadOptions struct {
	Consistency Consistency
	// After makes the read wait until the replica has reached this state. With the Token of
	// its last write, a client can read its own writes at any consistency level.
	After Token
	// AtFirstAddress sends a stale read to Config.Addresses[0], and to another node only if that fails. Config.Zone outranks it.
	AtFirstAddress bool

	follows bool // see try.follows
}

// Answer is the result of a read.
type Answer struct {
	Value []byte
	// Token names a state: the answer reflects all commands up to it, and perhaps later ones.
	Token Token
	// Time is the time on the group's clock. The leader sets this clock, and the group's state
	// machine uses it as the current time.
	Time time.Time
	// Age is the time since the replica last heard from its leader; -1 if it never has.
	Age time.Duration
}

// Group is a handle of one group. It is safe for concurrent use.
type Group struct {
	c    *Client
	name string

	leader atomic.Pointer[string] // the leader's address as last learned
	// forwardUntil (Unix ns): until then the client lets other nodes forward commands
	// to the leader, because it could not reach the leader itself.
	forwardUntil atomic.Int64
	hadSession   atomic.Bool // see Session.prepare
	// near is how the reads in the client's zone have fared. A node that is cut off from its peers
	// answers only stale reads, so each consistency has its own.
	near [len(levelPB)]nearReads

	mu       sync.Mutex
	sessions []*Session // opened by Propose
	epoch    epoch      // of those sessions
	next     int
}

// Name is the group's name.
func (g *Group) Name() string { return g.name }

func (g *Group) leaderAddr() string {
	if p := g.leader.Load(); p != nil {
		return *p
	}
	return ""
}

func (g *Group) setLeader(addr string) {
	if g.leaderAddr() != addr {
		leader := addr // a copy, because storing &addr would cost an allocation in every call
		g.leader.Store(&leader)
	}
}

// dropLeader forgets the known leader if its address is addr.
func (g *Group) dropLeader(addr string) bool {
	p := g.leader.Load()
	return p != nil && *p == addr && g.leader.CompareAndSwap(p, nil)
}

// forwardFor is how long the client relies on forwarding before it tries the leader's
// own address again.
const forwardFor = 5 * time.Second

func (g *Group) forwarding() bool { return time.Now().UnixNano() < g.forwardUntil.Load() }
func (g *Group) setForwarding()   { g.forwardUntil.Store(time.Now().Add(forwardFor).UnixNano()) }

func (g *Group) endForwarding() {
	if g.forwardUntil.Load() != 0 {
		g.forwardUntil.Store(0)
	}
}

// Propose makes the group execute a command exactly once, with retries in a session that the
// client manages. It retries until ctx ends.
//
// If err is nil, the command was executed. If errors.Is(err, ErrRefused), it was executed too,
// but the state machine rejected it: the error has the machine's message, and Result is filled
// in. For every other error [HappenedOf] tells whether the command took effect. HappenedOf
// returns Maybe if ctx ended too early, or if the session expired between two attempts.
//
// If the machine answers later, Propose waits, also across changes of the leader. When ctx ends
// meanwhile, Propose takes up to a second to give the call up. It then returns ErrGivenUp, or the
// answer if that came first, or ErrResultGone if it cannot tell.
func (g *Group) Propose(ctx context.Context, command []byte) (Result, error) {
	return g.propose(ctx, request{data: command})
}

func (g *Group) propose(ctx context.Context, r request) (Result, error) {
	inDoubt := false // an attempt in an earlier session may have executed the command
	final := func(e *Error) error {
		if inDoubt {
			return afterDoubt(e)
		}
		return e
	}
	for range 3 {
		s, err := g.ownSession(ctx)
		if err != nil {
			return Result{}, err
		}
		res, e := s.propose(ctx, r)
		if e == nil {
			return res, nil
		}
		if e.collided {
			g.dropSession(s)
		}
		// A new session may send the command again if no attempt can have executed it, or if it has a key.
		if !isExpiry(e.err) || e.err.Happened == Yes || e.maybe && r.key == "" {
			return res, final(e.err)
		}
		inDoubt = inDoubt || e.maybe
		g.dropSession(s)
	}
	return Result{}, final(&Error{Code: pb.CodeSessionExpired, Message: "new sessions are evicted at once: the group has more clients than its session table holds (limits.sessions); the command was not executed"})
}

// ProposeWithoutSession makes the group execute a command without a session. It retries only
// while no attempt can have executed the command. If HappenedOf returns Maybe for the error
// and you retry, the command may be executed twice (at-least-once).
func (g *Group) ProposeWithoutSession(ctx context.Context, command []byte) (Result, error) {
	t := g.c.newTry(g, true, false)
	ans, e := g.callStream(ctx, t, request{data: command})
	return resultOf(ans, e)
}

func resultOf(ans answer, e *Error) (Result, error) {
	if e != nil {
		return Result{}, e
	}
	res := Result{Token: ans.token, Value: ans.value, Duplicate: ans.duplicate}
	if fsm.IsSkipped(ans.refusal) {
		return res, &Error{Code: pb.CodeSkipped, Message: ans.refusal, Index: ans.token.Number, Duplicate: ans.duplicate}
	}
	if ans.refusal != "" {
		code := pb.CodeRefused
		if fsm.IsOverQuota(ans.refusal) {
			code = pb.CodeOverQuota
		}
		return res, &Error{Code: code, Happened: Yes, Message: ans.refusal, Index: ans.token.Number, Duplicate: ans.duplicate}
	}
	return res, nil
}

// Query reads from the group. It retries until ctx ends.
func (g *Group) Query(ctx context.Context, query []byte, o ReadOptions) (Answer, error) {
	if int(o.Consistency) >= len(levelPB) {
		return Answer{}, &Error{Code: pb.CodeInvalid, Message: "unknown consistency"}
	}
	t := g.c.newTry(g, o.Consistency != Stale, true)
	t.readOnly, t.follows = true, o.follows
	if o.AtFirstAddress && o.Consistency == Stale {
		t.prefer = g.c.cfg.Addresses[0]
	}
	ans, e := g.read(ctx, t, request{read: true, data: query, level: o.Consistency, after: o.After})
	if e != nil {
		return Answer{}, e
	}
	return Answer{Value: ans.value, Token: ans.token, Time: time.Unix(0, ans.time), Age: time.Duration(ans.age)}, nil
}

// ownSession returns a session with room in its window. If all are full, it opens another one,
// or returns a full one when there are SessionsMax already.
func (g *Group) ownSession(ctx context.Context) (*Session, error) {
	now := g.c.activity.note()
	g.mu.Lock()
	if g.epoch < now { // a clone may still use the old sessions, so they are left to the group's eviction
		for _, s := range g.sessions {
			s.line.Retire()
		}
		g.epoch, g.sessions = now, nil
	}
	for i := range g.sessions {
		s := g.sessions[(g.next+i)%len(g.sessions)]
		if s.window.HasRoom() {
			g.mu.Unlock()
			return s, nil
		}
	}
	if len(g.sessions) < g.c.cfg.SessionsMax {
		s, err := g.OpenSession(SessionOptions{})
		if err == nil {
			g.sessions = append(g.sessions, s)
		}
		g.mu.Unlock()
		return s, err
	}
	g.next = (g.next + 1) % len(g.sessions)
	s := g.sessions[g.next]
	g.mu.Unlock()
	return s, nil
}

func (g *Group) dropSession(s *Session) {
	s.line.Retire()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sessions = slices.DeleteFunc(g.sessions, func(x *Session) bool { return x == s })
}

// closeSessions closes the sessions in the group. Sessions left open stay in the
// group's table until the table needs the room, and are then evicted.
func (g *Group) closeSessions(ctx context.Context) {
	g.mu.Lock()
	sessions := g.sessions
	g.sessions = nil
	g.mu.Unlock()
	var wg sync.WaitGroup
	for _, s := range sessions {
		if s.line.Ended() == nil { // or else it has expired, or Client.Close removes it
			wg.Go(func() { _ = s.Close(ctx) })
		}
	}
	wg.Wait()
}
