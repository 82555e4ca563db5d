package replica

import (
	"errors"
	"io/fs"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/storage"
)

// A quarantined replica still votes, stores entries and executes commands. But it hands
// leadership over, does not serve clients (gate.go), and does not take or send snapshots.

var (
	errQuarantined = engine.ErrMaybe.Because("this replica was quarantined before it could answer: its results differ from the group's")
	errDisputed    = engine.ErrMaybe.Because("the command was executed, but the voters' results or states differ, and no majority agrees on one")
	errHandingOver = engine.ErrNotLeader.Because("this replica is quarantined and hands leadership over")
)

// changeQuarantine executes a codec.ControlQuarantine or a codec.ControlReadmit.
func (dv *divergenceDetector) changeQuarantine(kind codec.Control, id engine.NodeID, h *codec.Header, at engine.Position) {
	if kind == codec.ControlQuarantine {
		dv.st.digests.Quarantine(id, dv.st.number)
	} else {
		dv.st.digests.StateWasRebuilt(id, timeOf(h))
		dv.st.digests.Readmit(id, dv.st.number)
		if id == dv.cfg.Self {
			dv.audit.Readmit(at)
			dv.publishAudit()
		}
	}
	dv.publishQuarantine(at)
}

// publishQuarantine publishes the result of the comparisons, and starts or ends this
// replica's quarantine. A quarantine does not end during a replay, because later entries
// may start the quarantine again.
func (dv *divergenceDetector) publishQuarantine(at engine.Position) {
	ds := &dv.st.digests
	dv.trail.Extend(&ds.DigestReport)
	dv.compared.Store(dv.audit.Report(ds))
	now := ds.Quarantined(dv.cfg.Self)
	if now == dv.life().IsQuarantined() || !now && at < dv.replayTo {
		return
	}
	why := ""
	if now {
		why = ds.Standing(dv.cfg.Self).String()
	}
	dv.handle.SetQuarantined(why)
	if err := dv.saveQuarantine(now, at); err != nil {
		dv.log.Warn("the quarantine of this replica could not be saved: after a restart it may briefly answer stale reads", "err", err)
	}
	dv.changed()
}

// whyQuarantined is the refusal of a command while the replica is distrusted.
func (m *member) whyQuarantined() error {
	if l := m.life(); l.Replay().Rewrites() && m.consensus.mustLead() == nil {
		return l.Refusal(life.Export) // it redirects nobody, because no other replica may be able to lead
	}
	return errHandingOver
}

// checkVotersAgree is the refusal of commands and linearizable reads while the voters' results or states differ without a majority.
// The system group is exempt, because the remedies need it.
func checkVotersAgree(s *shared) error {
	d, name := s.compared.Load(), s.cfg.Identity.Name
	if !d.HasDispute() || name == service.SystemGroup || !d.VotersDisagree(s.source.status().Membership) {
		return nil
	}
	return engine.ErrHalted.Because("group %q takes no commands and no linearizable reads: its voters have different results or states, and no majority agrees on one; "+
		"see 'diarchy group status %[1]s'", name)
}

// A quarantine begins with an entry in the log. After a restart, the replica must not
// serve reads before it has replayed that entry. The first file holds the entry's position.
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
		s.log.Warn("cannot read whether this replica was quarantined: it serves no clients until it has replayed its whole log", "err", err)
		return s.source.status().Last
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
// its state had been wrong by then, and a rebuild does not repair what it has saved.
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
