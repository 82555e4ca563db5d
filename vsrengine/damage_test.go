package vsrengine_test

import (
	"testing"

	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/vsrengine"
)

// TestDamage_extended corrupts every file that a replica has.
func TestDamage_extended(t *testing.T) {
	enginetest.Damage(t, enginetest.Start{Driver: vsrengine.Driver(), Options: map[string]string{"segment_bytes": "1048576"}})
}
