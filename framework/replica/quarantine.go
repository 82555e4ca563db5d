package replica

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/digests"
	"github.com/diarchy/diarchy/framework/replica/internal/life"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/storage"
)

// A quarantined replica still votes, stores entries and executes commands. But it hands
// leadership over, does not answer clients (gate.go), and does not take or send snapshots.

var (
	errQuarantined = engine.ErrMaybe.Because("this replica was quarantined before it could answer: its results differ from the group's")
	errHandingOver = engine.ErrNotLeader.Because("this replica is quarantined and hands leadership over")
)

// compare applies a log entry in which the leader has collected the replicas' digests (see package
// digests). If a replica's digest differs from the majority's, that replica is quarantined.
// Then compare stores this replica's digest of its present state, for a later comparison.
func (a *applier) compare(d *codec.Decoder, at engine.Position) error {
	var c digests.Comparison
	if !c.Read(d) {
		return unknownEntry(at, errUnknownControl)
	}
	ds := &a.st.digests
	a.audit.Check(ds, &c, a.cfg.Self, at)
	a.applyAudit()
	ds.FindDivergent(&c)
	if a.isNew(at) {
		a.logFindings(c.Number)
	}
	defer a.applyQuarantine(at)
	if c.Restart {
		ds.Restart(at, a.st.number)
	}
	if a.st.number == ds.Marked {
		return nil
	}
	ds.Marked = a.st.number
	if ds.Blind || at <= a.machineStoredTo || ds.Quarantined(a.cfg.Self) {
		return nil
	}
	state, err := a.stateDigest(at)
	if err == nil {
		ds.AddPoint(a.st.number, a.st.consumers.AppendDigest(slices.Clip(state)))
	}
	return err
}

// stateDigest returns the machine's own digest of its state for the entry at a position, or nil if the
// machine has no digest.
func (a *applier) stateDigest(at engine.Position) ([]byte, error) {
	if !a.opened.Capabilities.Digest {
		return nil, nil
	}
	a.handle.BeginCall(time.Now(), at)
	b, err := a.machine.Digest(a.ctx)
	a.handle.EndCall()
	if err != nil && !errors.Is(err, fsm.ErrUnsupported) {
		return nil, lostIn("digest", err)
	}
	return b, nil
}

// logFindings logs the replicas that differed, or reported no digest, after the command
// with this number.
func (a *applier) logFindings(number uint64) {
	if number == 0 {
		return
	}
	for i := range a.st.digests.Standings {
		s := &a.st.digests.Standings[i]
		if s.Cause != "" { // a check of the states has quarantined it, perhaps after the same command
			continue
		}
		switch name := a.cfg.NameOf(s.Node); number { // the key "node" names the one that logs
		case s.Differs:
			a.log.Error("replica quarantined: its results differ from the majority's",
				"replica", name, "agreed_at", s.Agreed, "differs_at", s.Differs)
		case s.Disputed:
			a.log.Error("machines differ and none has a majority: no replica is quarantined",
				"replica", name, "agreed_at", s.Agreed, "differs_at", s.Disputed)
		case s.Silent:
			a.log.Info("a replica reported no digest", "replica", name, "number", number) // it may only be capturing
		}
	}
}

// changeQuarantine executes a codec.ControlQuarantine or a codec.ControlReadmit.
func (a *applier) changeQuarantine(kind codec.Control, id engine.NodeID, h *codec.Header, at engine.Position) {
	if kind == codec.ControlQuarantine {
		a.st.digests.Quarantine(id, a.st.number)
	} else {
		a.st.digests.StateWasRebuilt(id, timeOf(h))
		a.st.digests.Readmit(id, a.st.number)
		if id == a.cfg.Self {
			a.audit.Readmit(at)
			a.applyAudit()
		}
	}
	a.applyQuarantine(at)
}

// applyQuarantine publishes the result of the comparisons, and starts or ends this
// replica's quarantine. A quarantine does not end during a replay, because later entries
// may start the quarantine again.
func (a *applier) applyQuarantine(at engine.Position) {
	ds := &a.st.digests
	a.trail.Extend(&ds.DigestReport)
	a.compared.Store(a.audit.Report(ds))
	now := ds.Quarantined(a.cfg.Self)
	if now == a.life().IsQuarantined() || !now && at < a.replayTo {
		return
	}
	why := ""
	if now {
		why = ds.Standing(a.cfg.Self).String()
	}
	a.handle.SetQuarantined(why)
	if err := a.saveQuarantine(now, at); err != nil {
		a.log.Warn("the quarantine of this replica could not be saved: after a restart it may briefly answer stale reads", "err", err)
	}
	a.changed()
}

// whyQuarantined is the refusal of a command while the replica is distrusted.
func (m *member) whyQuarantined() error {
	if l := m.life(); l.Replay().Rewrites() && m.consensus.mustLead() == nil {
		return l.Refusal(life.Export) // it sends nobody on, because no other replica may be fit to lead
	}
	return errHandingOver
}

// A quarantine begins with an entry in the log. After a restart, the replica must not
// answer reads before it has replayed that entry. The first file holds the entry's position.
// When the quarantine ends, it becomes the second: what the replica has saved before that position stays in doubt.
const (
	quarantineFile     = "quarantine.json"
	pastQuarantineFile = "past-quarantine.json"
)

type quarantineRecord struct {
	Position engine.Position `json:"position"`
}

func (s *shared) saveQuarantine(quarantined bool, at engine.Position) error {
	path := s.dataDir.Path(quarantineFile)
	if !quarantined {
		if err := s.dataDir.FS.Rename(path, s.dataDir.Path(pastQuarantineFile)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return storage.WriteJSON(s.dataDir.FS, path, quarantineRecord{at})
}

// loadQuarantine returns the position of the quarantine that was in force when the
// replica stopped, or 0 if there was none.
func (s *shared) loadQuarantine() engine.Position {
	at, err := s.readQuarantine(quarantineFile)
	if err != nil {
		s.log.Warn("cannot read whether this replica was quarantined: it may briefly answer stale reads", "err", err)
	}
	return at
}

// readQuarantine returns 0 if the file does not exist.
func (s *shared) readQuarantine(file string) (engine.Position, error) {
	var r quarantineRecord
	if err := storage.ReadJSON(s.dataDir.FS, s.dataDir.Path(file), &r); !errors.Is(err, fs.ErrNotExist) {
		return r.Position, err
	}
	return 0, nil
}

// checkTrustedSince returns an error if this replica has had a quarantine from a position on. Nobody knows for how long
// its state had been wrong by then, and a rebuild does not mend what it has saved.
func (s *shared) checkTrustedSince(at engine.Position) error {
	for _, file := range []string{quarantineFile, pastQuarantineFile} {
		if began, err := s.readQuarantine(file); err != nil {
			return err
		} else if began >= at {
			return errors.New("the replica has been quarantined since, so its file may have a wrong state")
		}
	}
	return nil
}
