package repair

import (
	"fmt"
)

// The survivors choose their terms without hearing from each other. raft needs three things:
//
//   - Two entries with the same index and term follow equal logs.
//   - An election prefers the log whose last entry has the highest term, and then the highest index.
//     So the recovery entries must rank the logs as their previous last entries did.
//   - Each term of the recovered group is above the terms of all recovery entries.
//
// So each recovery begins an era, and a term has three parts, here as decimal digits:
//
//	EEE RRR CCCCCCCCC
//
// A leader's term has the era in E, 0 in R, and a counter in C. The term of a recovery entry keeps
// the era that ends in E, and has the term of the entry before it in the rest: that era plus 1 in
// R, and that counter in C.
const (
	termsPerRank = 1_000_000_000
	termsPerEra  = 1000 * termsPerRank
	eraMax       = termsPerEra/termsPerRank - 2
)

// IsRecoveryTerm reports whether a term is that of a recovery entry.
func IsRecoveryTerm(term uint64) bool { return term%termsPerEra >= termsPerRank }

// RankedTerm returns the leader's term that a recovery entry's term stands for. It returns other
// terms unchanged.
func RankedTerm(term uint64) uint64 {
	if !IsRecoveryTerm(term) {
		return term
	}
	return (term%termsPerEra/termsPerRank-1)*termsPerEra + term%termsPerRank
}

// RecoveryTerms returns the term of the recovery entry after an entry of the term "last", and
// the term with which the replica continues.
func RecoveryTerms(present, last uint64) (entry, next uint64, err error) {
	era := present / termsPerEra
	if era > eraMax {
		return 0, 0, fmt.Errorf("term %d: no term is left for a recovery", present)
	}
	last = RankedTerm(last)
	return era*termsPerEra + (last/termsPerEra+1)*termsPerRank + last%termsPerRank, (era + 1) * termsPerEra, nil
}
