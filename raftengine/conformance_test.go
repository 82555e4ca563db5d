package raftengine_test

import (
	"os"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/raftengine"
)

// TestConformance_extended runs enginetest's suite with the defaults of a new group. The tests run in virtual
// time over an in-memory network, and with ENGINETEST_ALL=1 also over TCP in real time.
func TestConformance_extended(t *testing.T) {
	t.Run("journal", func(t *testing.T) {
		options := map[string]string{"log_store": "journal", "packed": "true", "trailing_logs": "50"}
		enginetest.Run(t, enginetest.Start{Driver: raftengine.Driver(), Options: options, Skip: enginerig.Busiest})
	})
	t.Run("tcp", func(t *testing.T) {
		if os.Getenv("ENGINETEST_ALL") == "" {
			t.Skip("elections time out on a busy machine; make conformance runs this test")
		}
		enginetest.Run(t, enginetest.Start{
			Driver: raftengine.Driver(), Options: map[string]string{"trailing_logs": "50"}, Real: true,
			Heartbeat: 300 * time.Millisecond, Election: 300 * time.Millisecond,
		})
	})
}

// TestConformance_long runs the suite without packing, as in older groups. On the other stores it runs the cases
// that depend on the store.
func TestConformance_long(t *testing.T) {
	if race.Enabled && os.Getenv("ENGINETEST_ALL") == "" {
		t.Skip("with the race detector, only the journal is tested, to save time")
	}
	for _, variant := range []struct {
		name, store, packed, trailing string
		skip                          func(string) string
	}{
		{"unpacked", "journal", "false", "1000", enginerig.Busiest},
		{"wal", "wal", "false", "1000", enginerig.OnStores},
		{"boltdb", "boltdb", "false", "1000", enginerig.OnStores},
		{"packed_wal", "wal", "true", "50", enginerig.OnStores},
	} {
		options := map[string]string{"log_store": variant.store, "packed": variant.packed, "trailing_logs": variant.trailing}
		t.Run(variant.name, func(t *testing.T) {
			enginetest.Run(t, enginetest.Start{Driver: raftengine.Driver(), Options: options, Skip: variant.skip})
		})
	}
}
