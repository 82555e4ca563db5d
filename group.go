package diarchy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// GroupSpec describes a group. Name must be set. Fields that are left out take the settings
// of the existing group. For a new group the defaults are:
//   - Engine: "raft"
//   - Machine: the one in Config.Machines with the group's name
//   - Replicas: 3, or Config.Nodes if that is less
//
// [service.GroupSpec] has all fields.
type GroupSpec = service.GroupSpec

// ErrRefused means that the state machine executed a command and refused it. The error's
// message comes from the machine. If the group's quota is the reason, the error also matches
// [fsm.ErrOverQuota].
var ErrRefused = &engine.Error{Code: codeRefused, Happened: engine.Yes, Message: "the machine refused the command"}

// refused returns the error for a refusal by the machine.
func refused(text string) error {
	if fsm.IsSkipped(text) {
		return skipped{ErrSkipped.Because("%s", text)}
	}
	if fsm.IsOverQuota(text) {
		return overQuota{ErrRefused.Because("%s", text)}
	}
	return ErrRefused.Because("%s", text)
}

type overQuota struct{ error }

func (e overQuota) Unwrap() []error { return []error{e.error, fsm.ErrOverQuota} }

// Group is a handle on a group whose machine takes commands of type C and answers them with
// type R. If the machine embeds [fsm.Typed], use the same C and R. Commands and answers are
// sent as JSON, but a []byte is sent unchanged, for machines with their own format. A Group
// is safe for concurrent use, and cheap.
type Group[C, R any] struct{ g *group }

// OpenGroup returns a handle on a group. If the group does not exist, OpenGroup creates it as
// soon as there are enough nodes, and waits for these nodes until ctx ends. If the group
// exists, but with settings that differ from spec, OpenGroup returns an error.
func OpenGroup[C, R any](ctx context.Context, n *Node, spec GroupSpec) (*Group[C, R], error) {
	g, err := n.openGroup(ctx, spec)
	if err != nil {
		return nil, err
	}
	return &Group[C, R]{g}, nil
}

// Propose executes a command exactly once on every replica and returns the machine's answer.
// It retries until ctx ends, so the command survives the failure of a leader.
//
// After an error, [engine.HappenedOf] tells whether the command was executed. For example, it
// returns Yes for [ErrRefused], and Maybe if ctx ended before the answer arrived.
//
// If the machine answers later, Propose waits. When ctx ends meanwhile, Propose takes up to a second to
// give the call up. It then returns [ErrGivenUp], or the answer if that came first, or
// engine.ErrResultGone if it cannot tell.
func (g *Group[C, R]) Propose(ctx context.Context, command C) (answer R, err error) {
	return propose[R](ctx, g.g.name, command, g.g.propose)
}

// ProposeWithIndex is [Group.Propose], and also returns the command's number, which the state machine gets as
// fsm.Entry.Index. That is 0 unless the command is known to have been executed.
func (g *Group[C, R]) ProposeWithIndex(ctx context.Context, command C) (answer R, index uint64, err error) {
	answer, err = propose[R](ctx, g.g.name, command, func(ctx context.Context, data []byte) ([]byte, error) {
		r, err := g.g.submit(ctx, service.Command{Data: data})
		index = r.Token.Number
		return r.Value, err
	})
	return answer, index, err
}

// propose encodes a command, executes it, and decodes its answer.
func propose[R, C any](ctx context.Context, group string, command C, execute func(context.Context, []byte) ([]byte, error)) (answer R, err error) {
	data, err := encode(command)
	if err != nil {
		return answer, engine.ErrInvalid.Because("group %q: the command cannot be written as JSON: %s", group, err)
	}
	value, err := execute(ctx, data)
	if err != nil {
		return answer, err
	}
	if err := decode(value, &answer); err != nil {
		return answer, engine.ErrResultGone.Because("group %q: the command was executed, and its answer is no %T: %s", group, answer, err)
	}
	return answer, nil
}

// Query sends a query to the machine and stores its result in *answer. The result
// reflects every command that any node had answered before the call of Query. Query retries
// until ctx ends. Queries and answers are encoded like commands.
func (g *Group[C, R]) Query(ctx context.Context, query, answer any) error {
	data, err := encode(query)
	if err != nil {
		return engine.ErrInvalid.Because("group %q: the query cannot be written as JSON: %s", g.g.name, err)
	}
	value, err := g.g.query(ctx, data)
	if err != nil {
		return err
	}
	if err := decode(value, answer); err != nil {
		return engine.ErrInvalid.Because("group %q: the answer does not fit into a %T: %s", g.g.name, answer, err)
	}
	return nil
}

func encode(v any) ([]byte, error) {
	if b, ok := v.([]byte); ok {
		return b, nil
	}
	return json.Marshal(v)
}

// decode stores an answer in the variable to which the second argument points. An empty answer
// makes a []byte empty, and leaves a variable of any other type unchanged.
func decode(data []byte, into any) error {
	if b, ok := into.(*[]byte); ok {
		*b = data
		return nil
	}
	if len(data) == 0 {
		return nil
	}
	return json.Unmarshal(data, into)
}

// openGroup waits until the cluster has formed and the group exists.
func (n *Node) openGroup(ctx context.Context, spec GroupSpec) (*group, error) {
	ctx, release := n.untilClosing(ctx)
	defer release()
	select {
	case <-n.parts.Member.Formed():
	case <-ctx.Done():
		return nil, fmt.Errorf("open group %q: %w: %s", spec.Name, context.Cause(ctx), strings.Join(n.parts.Member.Missing(), "; "))
	}
	info, err := n.Framework().Ensure(ctx, n.complete(ctx, spec))
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return nil, fmt.Errorf("open group %q: %w: %w", spec.Name, cause, err)
	}
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.groups[info.Name]
	if g == nil {
		g = newGroup(n, info)
		n.groups[info.Name] = g
	}
	return g, nil
}

// complete sets the fields that a spec leaves out.
func (n *Node) complete(ctx context.Context, spec GroupSpec) GroupSpec {
	have, ok := n.find(ctx, spec.Name)
	if !ok && n.Framework().AwaitRegistered(ctx) == nil { // a registered node has the catalogue, which lists all groups
		have, ok = n.find(ctx, spec.Name)
	}
	if !ok {
		have = GroupSpec{Machine: builtin + spec.Name}
		if len(spec.Nodes) == 0 && n.cfg.Nodes > 0 {
			have.Replicas = min(3, n.cfg.Nodes)
		}
	}
	if spec.Machine != "" && !strings.Contains(spec.Machine, ":") {
		spec.Machine = builtin + spec.Machine
	}
	spec.Machine = cmp.Or(spec.Machine, have.Machine)
	spec.Engine = cmp.Or(spec.Engine, have.Engine)
	spec.Replicas = cmp.Or(spec.Replicas, have.Replicas)
	spec.Limits = cmp.Or(spec.Limits, have.Limits)
	if spec.Engine != have.Engine { // after a switch, the group's settings may mean nothing to the spec's engine
		return spec
	}
	spec.Durability = cmp.Or(spec.Durability, have.Durability)
	if spec.Options == nil {
		spec.Options = have.Options
	}
	return spec
}

func (n *Node) find(ctx context.Context, name string) (GroupSpec, bool) {
	groups, err := n.Framework().Groups(ctx)
	i := slices.IndexFunc(groups, func(g service.GroupInfo) bool { return g.Name == name })
	if err != nil || i < 0 {
		return GroupSpec{}, false
	}
	return groups[i].GroupSpec, true
}
