package cli

import (
	"context"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// builtinKV is the machine builtin:kv. Its replicas compare their whole states.
//
// kv.Machine cannot promise canonical snapshots itself: a program that embeds it and writes snapshots of its own would
// inherit that promise, and have sound replicas quarantined.
//
// Nodes of all releases count as one build of it. So a later release must write the same bytes for the same state, unless a
// feature level says otherwise.
type builtinKV struct{ *kv.Machine }

func newBuiltinKV(context.Context) (fsm.Machine, error) { return builtinKV{kv.New()}, nil }

func (m builtinKV) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Capabilities.CanonicalSnapshots = true
	return o, err
}
