package vsrengine

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
)

func TestSizesHaveUnitsOnceAllNodesReadThem(t *testing.T) {
	s, err := settingsOf(&engine.Config{Options: map[string]string{optBatchBytes: "2MiB", optSegmentBytes: "8mb", optSnapshotRate: "1.5Gi"}})
	if err != nil || s.batchBytes != 2<<20 || s.segmentBytes != 8e6 || s.snapshotRate != 3<<29 {
		t.Errorf("%+v, %v", s, err)
	}
	for _, key := range []string{optBatchBytes, optSegmentBytes, optSnapshotRate} {
		takes := func(value string, at int) bool {
			return checkConfig(engine.Config{Options: map[string]string{key: value}, Level: at}) == nil
		}
		if !takes("2MiB", level.OptionUnits) || takes("2MiB", level.OptionUnits-1) || !takes("2097152", 1) {
			t.Errorf("%s does not follow the feature level", key)
		}
	}
}
