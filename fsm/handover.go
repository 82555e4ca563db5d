package fsm

import "context"

// A Handover says that a state passes from one version of a machine to another, in an upgrade.
//
// [Machine.Snapshot] may then write a state that its own version could not restore, so that the next
// version can mend it. No replica starts from such a snapshot.
type Handover struct {
	// DropFields are for [Machine.Restore]. They are the fields that the upgrade is meant to lose: names,
	// ends of paths such as "jobs.*.reason", or "*" for any. A machine that refuses unknown fields should
	// leave these out.
	DropFields []string
}

type handoverKey struct{}

// HandoverOf returns the handover that a call of Snapshot or Restore is part of. In a plugin, Restore
// learns only of a handover with DropFields.
func HandoverOf(ctx context.Context) (h Handover, ok bool) {
	h, ok = ctx.Value(handoverKey{}).(Handover)
	return h, ok
}

// WithHandover is for hosts. It adds a handover to the context of Snapshot or Restore.
func WithHandover(ctx context.Context, h Handover) context.Context {
	return context.WithValue(ctx, handoverKey{}, h)
}
