package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
)

// A divergenceDetector finds out whether this replica has computed something else than its group, and quarantines it
// if so. It has three sources:
//
//   - The leader commits the replicas' digests about once a second, and each replica compares them (this file).
//   - A consistency check compares the whole states, and verifies the files (divergence_check.go).
//   - An audit compares a new build's replay with the digests in the log (divergence_audit.go).
//
// Package digests makes the decisions. Only the applier's goroutine uses the detector.
type divergenceDetector struct {
	*execution
	snapshots *snapshotter

	audit         audit
	quarantinedAt engine.Position // of the quarantine that was in force when this replica last closed, or 0
}

// compare applies a log entry in which the leader has collected the replicas' digests (see package
// digests). If a replica's digest differs from the majority's, that replica is quarantined.
// Then compare stores this replica's digest of its present state, for a later comparison.
func (dv *divergenceDetector) compare(d *codec.Decoder, at engine.Position) error {
	var c digests.Comparison
	if !c.Read(d) {
		return unknownEntry(at, errUnknownControl)
	}
	ds := &dv.st.digests
	dv.audit.Check(ds, &c, dv.cfg.Self, at)
	dv.publishAudit()
	ds.FindDivergent(&c)
	if dv.isNew(at) {
		dv.logFindings(c.Number)
	}
	defer dv.publishQuarantine(at)
	if c.Restart {
		ds.Restart(at, dv.st.number)
	}
	if dv.st.number == ds.Marked {
		return nil
	}
	ds.Marked = dv.st.number
	if ds.Blind || at <= dv.machineStoredTo || ds.Quarantined(dv.cfg.Self) {
		return nil
	}
	state, err := dv.stateDigest(at)
	if err == nil {
		ds.AddPoint(dv.st.number, dv.st.consumers.AppendDigest(slices.Clip(state)))
	}
	return err
}

// stateDigest returns the state machine's own digest of its state for the entry at a position, or nil if the
// state machine has no digest.
func (dv *divergenceDetector) stateDigest(at engine.Position) ([]byte, error) {
	if !dv.opened.Capabilities.Digest {
		return nil, nil
	}
	dv.handle.BeginCall(time.Now(), at)
	b, err := dv.machine.Digest(dv.ctx)
	dv.handle.EndCall()
	if err != nil && !errors.Is(err, fsm.ErrUnsupported) {
		return nil, lostIn("digest", err)
	}
	return b, nil
}

// logFindings logs the replicas that differed, or reported no digest, after the command
// with this number.
func (dv *divergenceDetector) logFindings(number uint64) {
	if number == 0 {
		return
	}
	for i := range dv.st.digests.Standings {
		s := &dv.st.digests.Standings[i]
		if s.Cause != "" { // a check of the states has quarantined it, perhaps after the same command
			continue
		}
		switch name := dv.cfg.NameOf(s.Node); number { // the key "node" names the one that logs
		case s.Differs:
			dv.log.Error("replica quarantined: its results differ from the majority's",
				"replica", name, "agreed_at", s.Agreed, "differs_at", s.Differs)
		case s.Disputed:
			dv.log.Error("machines differ and none has a majority: no replica is quarantined",
				"replica", name, "agreed_at", s.Agreed, "differs_at", s.Disputed)
		case s.Silent:
			dv.log.Info("a replica reported no digest", "replica", name, "number", number) // it may only be capturing
		}
	}
}
