package client

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Keyed sends one command with an idempotency key. The group executes it once, whichever process repeats it
// while the group keeps the key, by default for an hour. A repeat gets the first result or rejection, with Duplicate set.
//
// In addition to the errors of [Group.Propose], these say that the command was not executed:
//   - ErrInvalid: the key is not 1 to 255 bytes of UTF-8.
//   - ErrUnsupported: the cluster is below feature level 8.
//   - ErrKeyReused: an earlier command with this key and other bytes was executed, as the error's Index.
//     A release that adds a field to a command causes this for a repeat, so do not report the operation as failed.
//   - ErrTooManyKeys: the group has no room for a new key.
//
// If the first command's result was deferred, a repeat gets ErrWaiting, and later that result or ErrGivenUp.
type Keyed struct {
	g       *Group
	session *Session // nil for the group's own sessions
	key     string
}

// WithIdempotencyKey returns the group for one command with this key. It is also a target for a typed call.
func (g *Group) WithIdempotencyKey(key string) Keyed { return Keyed{g: g, key: key} }

// WithIdempotencyKey is [Group.WithIdempotencyKey] for a command in this session. A repeat may use another session.
func (s *Session) WithIdempotencyKey(key string) Keyed { return Keyed{g: s.g, session: s, key: key} }

// WithIdempotencyKey returns the store for one write with this key: see [Keyed]. Reads ignore the key.
// Locks, PutInSession and DeletePrefix fail with ErrInvalid.
func (k KV) WithIdempotencyKey(key string) KV {
	k.keyed = new(k.g.WithIdempotencyKey(key))
	return k
}

// refuseKey is for writes that a key would not make safe to repeat.
func (k KV) refuseKey(what string) error {
	if k.keyed == nil {
		return nil
	}
	return &Error{Code: pb.CodeInvalid, Message: what + " takes no idempotency key; nothing was sent"}
}

// Propose is [Group.Propose] or [Session.Propose], with the key.
func (k Keyed) Propose(ctx context.Context, command []byte) (Result, error) {
	if err := checkKey(k.key); err != nil {
		return Result{}, err
	}
	r := request{data: command, key: k.key}
	if k.session == nil {
		return k.g.propose(ctx, r)
	}
	res, e := k.session.propose(ctx, r)
	if e != nil {
		return res, e.err
	}
	return res, nil
}

// ProposeWithoutSession saves the log entries that open and close a session. The key makes its retries safe, so it
// retries until ctx ends. The state machine cannot defer its result.
func (k Keyed) ProposeWithoutSession(ctx context.Context, command []byte) (Result, error) {
	if err := checkKey(k.key); err != nil {
		return Result{}, err
	}
	return resultOf(k.g.callStream(ctx, k.g.c.newTry(k.g, true, true), request{data: command, key: k.key}))
}

// With is [Group.With], with the key.
func (k Keyed) With(o CallOptions) typed.Target {
	if o.WithoutSession {
		return &target{k.g, k.ProposeWithoutSession, o}
	}
	return &target{k.g, k.Propose, o}
}

// CallCommand implements [typed.Target], with [Keyed.Propose].
func (k Keyed) CallCommand(ctx context.Context, name string, args, result any) error {
	return k.With(CallOptions{}).CallCommand(ctx, name, args, result)
}

// CallQuery implements [typed.Target], like [Group.CallQuery]. A query does not use the key.
func (k Keyed) CallQuery(ctx context.Context, name string, args, result any) error {
	return k.g.CallQuery(ctx, name, args, result)
}

// keyBytesMax is service.KeyBytesMax, which clients do not link.
const keyBytesMax = 255

func checkKey(key string) error {
	if key == "" || len(key) > keyBytesMax {
		return &Error{Code: pb.CodeInvalid,
			Message: fmt.Sprintf("an idempotency key must have 1 to %d bytes, and this one has %d; nothing was sent", keyBytesMax, len(key))}
	}
	if !utf8.ValidString(key) {
		return &Error{Code: pb.CodeInvalid, Message: "an idempotency key must be UTF-8: encode a binary one as hex; nothing was sent"}
	}
	return nil
}

// keySupport is whether the client's cluster honors idempotency keys. Below feature level 8 it would ignore them.
type keySupport struct {
	confirmed atomic.Bool
	turn      chan struct{} // a lock with a timeout: held while a node is asked
}

// require returns nil once any node has confirmed the feature. A node that has just started may not know of it yet,
// so require asks the nodes in turn for a while.
func (s *keySupport) require(ctx context.Context, c *Client) *Error {
	if s.confirmed.Load() {
		return nil
	}
	if e := s.ask(ctx, c, 0); e != nil {
		return e
	}
	brief, cancel := context.WithTimeout(ctx, brieflyFor)
	defer cancel()
	for !s.confirmed.Load() {
		if !notify.SleepWhile(brief, c.ctx, askAgainAfter) {
			return &Error{Code: pb.CodeUnsupported, cause: ctx.Err(),
				Message: "an idempotency key needs feature level 8, which no node has confirmed: see 'diarchy upgrade status'"}
		}
		_ = s.ask(brief, c, 1) // after an error, the first node's response stands
	}
	return nil
}

const askAgainAfter = 200 * time.Millisecond

// ask asks the node that has answered last, or one that is "skip" places further on.
func (s *keySupport) ask(ctx context.Context, c *Client, skip uint32) *Error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return &Error{Code: pb.CodeDeadline, cause: ctx.Err(),
			Message: "no node has said yet whether it honors idempotency keys, and the caller stopped waiting: " + ctx.Err().Error()}
	}
	if s.confirmed.Load() {
		return nil
	}
	t := c.newTry(nil, false, true)
	t.readOnly, t.explore, t.nodeIndex = true, skip > 0, t.nodeIndex+skip
	version, err := unaryWith(ctx, c, t, &pb.VersionRequest{}, pb.DiarchyClient.Version)
	if err != nil {
		return fromConnect(err)
	}
	s.confirmed.Store(slices.Contains(version.Features, pb.FeatureKeys))
	return nil
}
