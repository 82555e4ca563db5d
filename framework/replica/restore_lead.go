package replica

import (
	"bytes"
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
)

// A Restore is an operator's request to replace a group's state by a backup. Its methods are for the leader.
type Restore struct {
	Options service.RestoreOptions
	// Report is complete after Commit.
	Report service.SnapshotReport
	source string // the group that the backup is of; "" for imported data
}

// Stage is [Group.StageRestore] with the options. It refuses another group's backup before it stores any of it.
func (r *Restore) Stage(ctx context.Context, g *Group, backup io.Reader) (hash [32]byte, err error) {
	var head bytes.Buffer
	info, err := statefile.ReadMeta(io.TeeReader(backup, &head))
	if err != nil {
		return hash, stagingError(err)
	}
	r.source = info.Group
	if err := r.checkSource(g); err != nil {
		return hash, err
	}
	how := onGroupsMachine
	if r.Options.AnyVersion {
		how = whateverItsVersion
	}
	hash, r.Report, err = g.a.stage(ctx, io.MultiReader(&head, backup), how)
	return hash, err
}

// checkSource goes by names, because a group that is created again, or in another cluster, has another id.
func (r *Restore) checkSource(g *Group) error {
	switch name, named := g.cfg.Identity.Name, r.Options.FromGroup; {
	case named != "" && r.source == "":
		return engine.ErrConflict.Because("the backup has imported data, and is not of group %.200q; nothing was changed", named)
	case named != "" && named != r.source:
		return engine.ErrConflict.Because("the backup is of group %.200q, not of %.200q; nothing was changed", r.source, named)
	case named == "" && r.source != "" && r.source != name && !r.Options.OnlyEmpty && g.hasData():
		return engine.ErrConflict.Because("the backup is of group %.200q, and group %q has data; nothing was changed. "+
			"If you mean this backup, add --from-group %.200[1]s (API: from_group)", r.source, name)
	}
	return nil
}

// Commit is [Group.RestoreStaged], but first saves the state that it discards. It returns ErrConflict if it cannot,
// unless the options accept that.
func (r *Restore) Commit(ctx context.Context, g *Group, hash [32]byte) (err error) {
	var out discarded
	if r.Options.OnlyEmpty {
		out.begins, err = g.RestoreStaged(ctx, hash, true)
	} else {
		out, err = r.replace(ctx, g, hash)
	}
	if err != nil {
		return err
	}
	r.Report.Number, r.Report.History, r.Report.Position = out.begins.Number, out.begins.History, g.Status().Applied
	r.Report.Kept, r.Report.KeptNumber, r.Report.NotKept = out.path, out.number, out.notSaved
	return nil
}

func (r *Restore) replace(ctx context.Context, g *Group, hash [32]byte) (discarded, error) {
	entry, err := g.restoreEntry(ctx, hash, false)
	if err != nil {
		return discarded{}, err
	}
	return discard{
		entry: entry, name: beforeRestoreName, acceptLoss: r.Options.AcceptLoss,
		check:      func() error { return r.checkSource(g) }, // the group may have got its first command meanwhile
		checkSaved: func() error { return checkRoomToLoad(ctx, g.a.shared, hash) },
	}.commit(ctx, g)
}

// checkRoomToLoad refuses a saved state that has taken the disk which a durable state machine needs for the backup.
func checkRoomToLoad(ctx context.Context, s *shared, hash [32]byte) error {
	if opened, _ := s.handle.OpenedAs(); !opened.Capabilities.Durable {
		return nil
	}
	if trial, _ := s.staged.LastTrial(hash); checkSpaceForBackup(ctx, s, trial.StateBytes) != nil {
		return engine.ErrNoRoom.Because("the backup would not fit on the disk beside that file")
	}
	return nil
}
