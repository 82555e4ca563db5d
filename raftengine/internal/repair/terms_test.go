package repair

import (
	"testing"
)

func TestRecoveryTermsKeepTheOrder(t *testing.T) {
	lasts := []uint64{0, 1, 2, termsPerRank - 1, termsPerEra + 1, termsPerEra + 7, 2*termsPerEra + 1}
	present := uint64(2*termsPerEra + 9)
	below := uint64(2*termsPerEra + termsPerRank - 1) // the highest term that a lost leader may have had
	for _, last := range lasts {
		entry, next, err := RecoveryTerms(present, last)
		if err != nil || entry <= below || next != 3*termsPerEra || entry >= next || RankedTerm(entry) != last {
			t.Fatalf("after an entry of term %d: %d, then %d, %v", last, entry, next, err)
		}
		if again, _, _ := RecoveryTerms(next, entry); RankedTerm(again) != last {
			t.Errorf("a second recovery ranks term %d as %d", last, RankedTerm(again))
		}
		below = entry
	}
	highest := uint64(eraMax*termsPerEra + termsPerRank - 1)
	if entry, next, err := RecoveryTerms(highest, highest); err != nil || entry >= next {
		t.Errorf("the last recovery: %d, then %d, %v", entry, next, err)
	} else if _, _, err := RecoveryTerms(next, 1); err == nil {
		t.Error("there is an era after the last one")
	}
}
