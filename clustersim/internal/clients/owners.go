package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/level"
)

// The checks of the owners of sessions, and their counters.
const (
	checkOwner = "a session serves only its owner"
	checkLasts = "another owner ends no session"

	countStranger = "another token is kept out of a session"
	countCrowded  = "another token fills the table of sessions"
	countReplaced = "a new token takes a session over"
	countOlder    = "a session is opened below the level of owners"
)

// Kinds returns the steps of clients.
func Kinds() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "load spike", OneIn: 4, Most: 1, Shortest: 2 * time.Second, Longest: 8 * time.Second}, Do: spike},
		{Kind: plan.Kind{Name: "probe stale reads", OneIn: 2, Most: 1, Shortest: 20 * time.Second, Longest: plan.Length}, Do: probeStale},
		{Kind: plan.Kind{Name: KeysKind, OneIn: 2, Most: 1, Early: true}, Do: func(context.Context, *world.World, *rand.Rand) {}},
		// With one such step a group has at most four owners: see rivals.lost.
		{Kind: plan.Kind{Name: "rivals for a session", OneIn: 2, Most: 1, Shortest: 3 * time.Second, Longest: 30 * time.Second}, Do: compete},
	}
}

// rivals are two tokens. Ann counts in one session, repeats her commands, and replaces her token. Bob
// knows the session's id, and tries to use it, close it and crowd it out. Each request goes to any
// node, which forwards it.
type rivals struct {
	w     *world.World
	r     *rand.Rand
	admin *client.Client
	group string

	ann     string // her token, which is also the name of its access
	session []byte
	owned   bool // the group had the level of owners before the session was opened
	seq     uint64
	first   *pb.ProposeResponse // the first answer to the command seq, or nil
	history []byte              // of the session's answers
}

func compete(ctx context.Context, w *world.World, r *rand.Rand) {
	if !w.Plan.Setup.Tokens {
		return
	}
	v := &rivals{
		w: w, r: r, admin: w.NewClient("operator", client.Config{}, w.Computers...), group: plan.OneOf(r, w.Plan.Setup.Groups...).Name,
		ann: "ann", session: fmt.Appendf(nil, "%016x", r.Uint64()), seq: 1,
	}
	defer v.admin.Close()
	if v.grant(ctx, "ann", "") != nil || v.grant(ctx, "bob", "") != nil {
		return
	}
	v.owned = v.hasOwners()
	for v.open(ctx, v.ann, v.session) != nil {
		if !world.Sleep(ctx, 200*time.Millisecond) {
			return
		}
	}
	if !v.owned {
		w.Count(countOlder)
	}
	w.Say("rivals", "ann has opened a session in %s; it certainly has an owner: %v", v.group, v.owned)
	for v.count(ctx) && world.Sleep(ctx, plan.Between(r, 0, 500*time.Millisecond)) {
		if v.owned {
			v.intrude(ctx)
		}
		if next := v.ann + "2"; len(next) < 8 && r.IntN(4) == 0 && v.grant(ctx, next, v.ann) == nil {
			w.Say("rivals", "%s replaces %s", next, v.ann)
			_ = v.admin.RemoveAccess(ctx, v.ann)
			v.ann = next
		}
	}
}

func (v *rivals) grant(ctx context.Context, name, replaces string) error {
	return v.admin.AddAccess(ctx, &pb.Access{Name: name, Owner: replaces, Rules: []*pb.AccessRule{{Right: "write", Groups: v.group}}}, name)
}

func (v *rivals) hasOwners() bool {
	return slices.ContainsFunc(v.w.Computers, func(c *world.Computer) bool {
		p := c.Process()
		if p == nil || p.Agent() == nil {
			return false
		}
		status, _ := p.Agent().Node().LocalStatus(v.group)
		return status.Level >= level.SessionOwners
	})
}

// send makes one call to any node, without a retry.
func send[Req, Res any](ctx context.Context, v *rivals, token string, req *Req, call func(pb.DiarchyClient, context.Context, *Req) (*Res, error)) (*Res, error) {
	ctx, cancel := context.WithTimeout(ctx, plan.Spread(v.r, 20*time.Millisecond, 3*time.Second))
	defer cancel()
	return world.Send(ctx, "rivals", token, plan.OneOf(v.r, v.w.Computers...), req, call)
}

func (v *rivals) open(ctx context.Context, token string, id []byte) error {
	_, err := send(ctx, v, token, &pb.OpenSessionRequest{Group: v.group, Session: id}, pb.DiarchyClient.OpenSession)
	return err
}

func (v *rivals) propose(ctx context.Context, token string, seq uint64) (*pb.ProposeResponse, error) {
	req := &pb.ProposeRequest{Group: v.group, Data: kv.Add("rivals", 1), Session: v.session, Seq: seq, AckedBelow: seq}
	return send(ctx, v, token, req, pb.DiarchyClient.Propose)
}

func isExpired(err error) bool { return world.ErrorOf(err).GetCode() == pb.CodeSessionExpired }

// count sends Ann's present command, until she has had its answer twice. It returns false if the session
// has ended.
func (v *rivals) count(ctx context.Context) bool {
	res, err := v.propose(ctx, v.ann, v.seq)
	switch {
	case isExpired(err):
		v.lost(ctx, err)
		return false
	case err != nil:
	case v.history != nil && !slices.Equal(v.history, res.Token.History):
		return false // a late copy of her request to open it has reached the new history
	case v.first == nil:
		v.first, v.history = res, res.Token.History
	case !res.Duplicate || res.Token.Number != v.first.Token.Number:
		v.w.Fail(checkOnce, "%s: command %d of ann was number %d, and its retry by %s is %v", v.group, v.seq, v.first.Token.Number, v.ann, res)
	default:
		if v.seq, v.first = v.seq+1, nil; v.ann != "ann" && v.owned {
			v.w.Count(countReplaced)
		}
	}
	return true
}

// lost judges the end of Ann's session. Only a new history can end it. It is her only one, a table has
// room for four, and the owners are she, Bob, the token file and nobody. So the one who opens a session
// in a full table has one to lose, or else another has two.
func (v *rivals) lost(ctx context.Context, why error) {
	if !v.owned || v.history == nil {
		return
	}
	a, err := v.admin.Group(v.group).Query(ctx, kv.GetQuery("rivals"), client.ReadOptions{})
	if err == nil && slices.Equal(a.Token.History[:], v.history) {
		v.w.Fail(checkLasts, "%s has the same history, but %s is told: %v", v.group, v.ann, why)
	}
}

// intrude is one attempt of Bob.
func (v *rivals) intrude(ctx context.Context) {
	switch v.r.IntN(3) {
	case 0:
		seq := v.seq + v.r.Uint64N(2)
		if res, err := v.propose(ctx, "bob", seq); err == nil {
			v.w.Fail(checkOwner, "%s: bob has sent command %d in ann's session, and got %v", v.group, seq, res)
		} else if isExpired(err) {
			v.w.Count(countStranger)
		}
	case 1:
		_, _ = send(ctx, v, "bob", &pb.CloseSessionRequest{Group: v.group, Session: v.session}, pb.DiarchyClient.CloseSession)
	default:
		for range 5 {
			if v.open(ctx, "bob", fmt.Appendf(nil, "%016x", v.r.Uint64())) != nil {
				return
			}
		}
		if slices.ContainsFunc(v.w.Plan.Setup.Groups, func(g plan.Group) bool { return g.Name == v.group && g.Sessions != 0 }) {
			v.w.Count(countCrowded)
		}
	}
}
