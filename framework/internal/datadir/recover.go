package datadir

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/storage"
)

// RecoverConfig is framework.RecoverConfig, which describes the fields.
type RecoverConfig struct {
	DataDir    string
	FS         storage.FS
	Group      string
	Peers      []engine.NodeID
	AcceptLoss bool
	DryRun     bool
	Engines    map[string]engine.Driver
	TermText   func(engine string, t engine.Term) string
	Out        io.Writer
	Logger     *slog.Logger
	Now        func() time.Time
}

func (c RecoverConfig) withDefaults() RecoverConfig {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.TermText == nil {
		c.TermText = func(_ string, t engine.Term) string { return fmt.Sprintf("term %d", t) }
	}
	if c.Out == nil {
		c.Out = io.Discard
	}
	return c
}

// Recover is framework.RecoverGroup. recover_draft.go has the steps on the disk, and recover_eras.go the engines' part.
func Recover(ctx context.Context, c RecoverConfig) error {
	c = c.withDefaults()
	dir := At(c.FS, c.DataDir, c.Logger)
	if _, err := dir.fs.Stat(dir.join(nodeFile)); err != nil { // Lock would create the directory
		return fmt.Errorf("recover: %s is not a node's data directory: %w", c.DataDir, err)
	}
	if err := dir.Lock(); err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	defer dir.Unlock()
	r, err := openRecovery(c, dir)
	if err == nil {
		err = r.run(ctx)
	}
	if err == nil && c.mayChange() {
		err = dir.noteRecovered(r.record.Group.ID, c.Now())
	}
	if err != nil {
		return fmt.Errorf("recover: %w", err)
	}
	if !c.AcceptLoss && !c.DryRun && !r.isRepeated() {
		return engine.ErrDenied.Because("nothing was changed: commands that no survivor has will be lost; to accept that, repeat with --i-accept-loss")
	}
	return nil
}

func (c *RecoverConfig) mayChange() bool { return c.AcceptLoss && !c.DryRun }

// recovery is the state of one call of Recover.
type recovery struct {
	c      RecoverConfig
	dir    *Dir
	node   Node
	record Record
	source string // the directory that has the record and the replica to recover
	peers  []engine.NodeID
	name   func(engine.NodeID) string
	// skipped is the era that the record has on the disk, if the recovery goes on from an earlier one.
	skipped service.Era
}

func openRecovery(c RecoverConfig, dir *Dir) (*recovery, error) {
	r := &recovery{c: c, dir: dir}
	var err error
	if r.node, err = r.dir.loadNodeRecord(); err != nil {
		return nil, err
	}
	if c.mayChange() {
		if err = r.dir.settleRecoveries(); err != nil {
			return nil, err
		}
	}
	if err = r.findGroup(); err != nil {
		return nil, err
	}
	if err = r.findPeers(); err != nil {
		return nil, err
	}
	return r, r.checkEngine(r.record.Group.Engine)
}

func (r *recovery) findGroup() error {
	records, err := r.dir.loadGroupRecords()
	if err != nil {
		return err
	}
	for _, id := range r.dir.groupsWithSuffix(draftSuffix) { // only in a dry run
		if g, err := r.dir.readGroupRecord(filepath.Join(r.dir.draftPath(id), groupFile), id); err == nil && r.dir.isSwitching(id) {
			records = append(records, g)
		}
	}
	var found []Record
	var names []string
	for _, g := range records {
		if g.Unreadable {
			_, err := r.dir.ReadGroup(g.Group.ID)
			if g.Group.ID.String() == r.c.Group {
				return err
			}
			names = append(names, fmt.Sprintf("%s (unreadable: %v)", g.Group.ID, err))
			continue
		}
		names = append(names, fmt.Sprintf("%s (%s)", g.Group.Name, g.Group.ID))
		if g.Group.Name == r.c.Group || g.Group.ID.String() == r.c.Group {
			found = append(found, g)
		}
	}
	if len(found) > 1 {
		found = slices.DeleteFunc(found, func(g Record) bool { return g.Removed })
	}
	switch len(found) {
	case 1:
		r.record, r.source = found[0], r.dir.GroupPath(found[0].Group.ID)
	case 0:
		return engine.ErrNoSuchGroup.Because("no replica of group %q is in %s; there are: %s", r.c.Group, r.c.DataDir, strings.Join(names, ", "))
	default:
		return engine.ErrInvalid.Because("more than one group called %q has been here: give the id of one of: %s", r.c.Group, strings.Join(names, ", "))
	}
	if !r.record.Started && len(r.record.Recovered) == 0 {
		return engine.ErrInvalid.Because("the replica of group %q here has never run: it holds nothing; recover on another node", r.c.Group)
	}
	return nil
}

// findPeers turns names into ids, using the catalogue that the node last stored.
func (r *recovery) findPeers() error {
	state := &catalogue.State{}
	if kept, err := r.dir.readViewRecord(); err == nil {
		if s, err := catalogue.Decode(kept.State); err == nil {
			state = s
		}
	}
	r.name = func(id engine.NodeID) string {
		if n := state.Node(id); n != nil {
			return fmt.Sprintf("%s (%s)", n.Name, id)
		}
		return string(id)
	}
	for _, p := range r.c.Peers {
		if n := state.NodeNamed(string(p)); n != nil {
			p = n.ID
		}
		if _, err := engine.ParseUUID(string(p)); err != nil {
			return engine.ErrNoSuchNode.Because("peer %q is neither a node id nor the name of a node that this one knows", p)
		}
		r.peers = append(r.peers, p)
	}
	r.peers = service.SortedIDs(r.peers)
	if !slices.Contains(r.peers, r.node.ID) {
		return engine.ErrInvalid.Because("this node, %s, must be one of the given peers: run the command on each of them", r.name(r.node.ID))
	}
	return nil
}

// isRepeated reports whether the replica was recovered with these peers and has not run since.
func (r *recovery) isRepeated() bool {
	return !r.record.Started && slices.Equal(r.record.Recovered, r.peers)
}

func (r *recovery) run(ctx context.Context) error {
	if r.isRepeated() {
		r.printf("This replica is recovered already, with the same peers. Nothing was changed.")
		r.printNextSteps(r.record)
		return nil
	}
	if !r.record.Started {
		r.useOriginal()
	}
	return r.replace(ctx)
}

// replace recovers a copy of the replica, and puts that in its place unless this is a dry run.
func (r *recovery) replace(ctx context.Context) error {
	id := r.record.Group.ID
	if r.dir.isSwitching(id) {
		return engine.ErrConflict.Because("a recovery with other peers was interrupted: repeat that one with --i-accept-loss first")
	}
	if err := r.checkSurvivors(); err != nil {
		return err
	}
	draft := r.dir.draftPath(id)
	defer r.dir.discardDraft(id)
	record, err := r.prepareLatest(ctx, draft)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if !r.c.mayChange() {
		return nil
	}
	kept := r.dir.unusedName(r.dir.GroupPath(id) + keptInfix + r.c.Now().UTC().Format("20060102T150405Z"))
	if err := r.dir.switchToDraft(record, kept); err != nil {
		return fmt.Errorf("%w; no data is lost, but the recovery may not have happened: repeat the command", err)
	}
	r.printf("")
	r.printf("kept       %s (everything of this replica as it was)", kept)
	r.printNextSteps(record)
	return nil
}

// useOriginal goes back to the replica as it was before a recovery that has never run. Otherwise
// this survivor would be one incarnation ahead of those that are recovered for the first time.
func (r *recovery) useOriginal() {
	g := r.record.Group
	for _, dir := range slices.Backward(r.dir.keptReplicas(g.ID)) {
		old, err := r.dir.readGroupRecordIn(dir, g.ID)
		if err == nil && old.Started && catalogue.NextIncarnation(old.Group.Incarnation, r.record.Recovered) == g.Incarnation {
			r.printf("This replica was recovered with other peers and has not run since. This recovery replaces that one.")
			r.record, r.source = old, dir
			return
		}
	}
}

// prepare recovers a copy of the replica in the directory "draft", and writes the report. It
// returns the record of the recovered replica.
func (r *recovery) prepare(ctx context.Context, draft string) (Record, error) {
	deferred, err := readBacklog(r.dir, r.c.Engines)
	if err != nil {
		return Record{}, err
	}
	unreadable, err := r.dir.copyReplica(ctx, r.source, draft, r.record.eraIDs())
	if err != nil {
		return Record{}, fmt.Errorf("copy the replica, which needs room for its log and snapshots: %w", err)
	}
	if err := deferred.applyTo(draft); err != nil {
		return Record{}, err
	}
	record := r.record
	record.Group.Incarnation = catalogue.NextIncarnation(record.Group.Incarnation, r.peers)
	record.Group.Placed, record.Recovered = r.peers, r.peers
	record.Founders, record.Earlier, record.Started, record.Removed = nil, nil, false, false
	record.Group.Founding = nil
	held, outcome, err := r.recoverEras(ctx, draft, &record)
	if err != nil {
		return Record{}, fmt.Errorf("on a copy of %s: %w", r.source, err)
	}
	r.printReport(held, outcome, unreadable)
	return record, nil
}

func (r *recovery) printf(format string, args ...any) { fmt.Fprintf(r.c.Out, format+"\n", args...) }

func (r *recovery) printReport(held []recoveredEra, outcome string, unreadableBytes int64) {
	g, report := r.record.Group, &held[0]
	r.printf("group      %s (%s), engine %s, machine %s, incarnation %d", g.Name, g.ID, g.Engine, g.Machine, g.Incarnation)
	r.printf("this node  %s", r.name(r.node.ID))
	r.printEras(held, outcome)
	for i := range held {
		r.printEra(&held[i])
	}
	if unreadableBytes > 0 {
		r.printf("damage     the disk could not read %d bytes", unreadableBytes)
	}
	r.printf("members    %s", r.list(report.Old))
	r.printf("will be    %s", r.list(report.New))
	r.printf("")
	r.printf("What may be lost: every command that was committed but that none of these members holds.")
	r.printf("How many there are cannot be told from here. Commands that had no quorum may become")
	r.printf("committed: their senders were told that they may have happened.")
	r.printf("The group continues with the most complete log: that of the highest term (view) and, if")
	r.printf("several have it, the highest position. So name every survivor in --peers.")
}

func (r *recovery) list(members []engine.Member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = r.name(m.ID) + " " + m.Suffrage.String()
	}
	return strings.Join(names, ", ")
}

func (r *recovery) printNextSteps(record Record) {
	r.printf("recovered  group %s is in incarnation %d", record.Group.Name, record.Group.Incarnation)
	r.printf("")
	if len(r.peers) > 1 {
		r.printf("Run the same command with the same peers on each of the others. Each must report this")
		r.printf("incarnation. The group serves once all of them run:")
		for _, id := range r.peers {
			if id != r.node.ID {
				r.printf("  %s", r.name(id))
			}
		}
	}
	if r.mayHaveMissedSwitch() {
		r.printf("Then start the node. Members left behind are refused; add new ones with 'diarchy group promote'.")
		return
	}
	if r.c.Engines[record.Group.Engine].Features.HasFixedMembers() {
		r.printf("Then start the node. Members left behind are refused, and engine %s cannot add new ones.", record.Group.Engine)
		return
	}
	r.printf("Then start the node. Members left behind are refused; add new ones with 'diarchy group add-learner' and 'promote'.")
}
