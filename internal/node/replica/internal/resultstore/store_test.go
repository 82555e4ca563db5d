package resultstore

import (
	"testing"

	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
)

func TestAMissingResultNeedsAReplayUnlessThatCannotHelp(t *testing.T) {
	for name, c := range map[string]struct {
		failedReplays             int
		isOfFormerBuild, hasQuota bool
		want                      error
	}{
		"at first":              {want: ErrMissing},
		"after a failed replay": {failedReplays: replaysMax - 1, want: ErrMissing},
		"after the last replay": {failedReplays: replaysMax},
		"of a former build":     {isOfFormerBuild: true},
		"under a quota":         {failedReplays: replaysMax, isOfFormerBuild: true, hasQuota: true, want: ErrMissing},
	} {
		s, r := Store{failedReplays: c.failedReplays}, keys.Record{}
		err := s.RecallResult(&r, 7, c.isOfFormerBuild, c.hasQuota)
		if err != c.want || s.MustReplay() != (err != nil) || err == nil && r.Result.Outcome != keys.Unknown {
			t.Errorf("%s: %v, replay %t, %+v", name, err, s.MustReplay(), r.Result)
		}
	}
}
