package enginetest

import (
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/partial"
	"github.com/diarchy/diarchy/raftengine"
)

// runPartial fails if the suite asks the engine for what it lacks, or runs a case that needs it.
func runPartial(t *testing.T, lacks engine.Features, skip func(string) string) {
	s := onRaft
	s.Driver, s.Skip = partial.Driver(raftengine.Driver(), lacks, func(err error) { t.Error(err) }), skip
	if lacks.UntrimmedLog {
		s.Options = partial.KeepLog()
	}
	Run(t, s)
}

// TestPartialEngine_extended runs the cases that take another way on a partial engine.
func TestPartialEngine_extended(t *testing.T) {
	adapt := map[string]bool{"ShutdownHandsOver": true, "EngineReadsSeeWrites": true, "EngineChanged": true, "EngineStatus": true, "EngineCloseInFlight": true}
	runPartial(t, partial.All, func(name string) string {
		if adapt[name] {
			return ""
		}
		return "TestPartialEngine_long runs it"
	})
}

func TestPartialEngine_long(t *testing.T) {
	for name, lacks := range map[string]engine.Features{"all": partial.All, "fixed members": {FixedMembers: true}, "untrimmed log": {UntrimmedLog: true}} {
		t.Run(name, func(t *testing.T) { runPartial(t, lacks, nil) })
	}
}
