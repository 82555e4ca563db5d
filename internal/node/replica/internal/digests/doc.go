// Package digests finds a machine that has diverged from the other replicas' machines.
//
// Every replica adds up a hash of each command's number, bytes and result, and of each output. About once a
// second, a control entry marks a point. At each point, every replica keeps a digest: its
// sum, combined with the machine's own digest of its state if the machine has one. The
// leader collects the digests of a point from all replicas (next.go) and proposes them
// in the next control entry that marks a point. So every replica compares the same
// figures (diverge.go).
//
// A durable machine that was restarted has executed commands whose results are lost. So
// its replica cannot continue the sum. It is blind: it reports no digests until the
// leader makes all replicas restart their sums.
//
// The digests in the log also tell whether a replay has the results that the commands first had (audit.go).
//
// Less often, the replicas compare hashes of their whole states, and check their files (states.go, states_next.go).
//
// The package only computes. It asks no replica and closes no gate: divergence_lead.go, divergence_quarantine.go and divergence_audit.go in package replica do.
// Its verdicts on divergence depend on the log alone, so all replicas reach the same. Read digests.go first.
package digests
