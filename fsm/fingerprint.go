package fsm

import "context"

type fingerprintKey struct{}

// WantsFingerprint reports whether a call of Snapshot asks for a hash of the state instead of the state. The host asks only
// a machine with Capabilities.Fingerprints, and never stores or restores the result. Unlike Digest, it may read the whole state.
func WantsFingerprint(ctx context.Context) bool { return ctx.Value(fingerprintKey{}) != nil }

// WithFingerprint is for hosts. It adds the wish for a fingerprint to the context of Snapshot.
func WithFingerprint(ctx context.Context) context.Context {
	return context.WithValue(ctx, fingerprintKey{}, fingerprintKey{})
}
