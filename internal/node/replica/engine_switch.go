package replica

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/eras"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// This file has the steps by which a node takes its replica through a switch of engines. Package eras
// explains them. Nothing else in this package knows of eras but consensus.go.

// An EraConfig is what differs between the engines of a group's eras.
type EraConfig struct {
	service.Era
	Driver     engine.Driver
	Durability string
	Options    map[string]string
	// Bootstrap is nil unless this replica founds the era now.
	Bootstrap []engine.Member
	// These are the fields of eras.Era.
	MayEnd, Outside bool
	NoTransfer      func() bool
}

// EraDir returns the directory of an era's engine, which is inside the replica's directory.
func EraDir(dir string, era uint64) string {
	if dir == "" || era == 0 {
		return EngineDir(dir)
	}
	return fmt.Sprintf("%s-%d", EngineDir(dir), era)
}

// IsEraDir reports whether a path in a replica's directory is that of some era.
func IsEraDir(path string) bool {
	name, era, numbered := strings.Cut(filepath.Base(path), "-")
	return name == "engine" && (!numbered || era != "" && strings.Trim(era, "0123456789") == "")
}

// EraIdentity returns the group that an era's engine serves. Each era has an id of its own, so that no
// engine gets the messages of another.
func EraIdentity(g engine.GroupIdentity, era uint64) engine.GroupIdentity {
	if era != 0 {
		h := sha256.Sum256(binary.LittleEndian.AppendUint64(append([]byte("diarchy era\x00"), g.ID[:]...), era))
		g.ID = engine.UUID(h[:16])
	}
	return g
}

// EraSteps are the methods of eras.Log that concern no other part of the replica.
type EraSteps interface {
	IsOutside() bool
	Cancel(context.Context) error
	Warm(context.Context) bool
	Yield(context.Context)
	Finish(context.Context, service.Era) error
}

// EraSteps returns those of this replica.
func (g *Group) EraSteps() EraSteps { return g.consensus.log }

// Eras is how far this replica has come.
func (g *Group) Eras() eras.State { return g.consensus.log.State() }

// PrepareEra starts the engine of the next era.
func (g *Group) PrepareEra(ctx context.Context, next EraConfig) error {
	return g.consensus.log.Prepare(ctx, g.consensus.era(next))
}

// ConfirmLead returns nil if a quorum confirms that this replica still leads the given term.
func (g *Group) ConfirmLead(ctx context.Context, term engine.Term) error {
	_, err := g.consensus.awaitReadIndex(ctx)
	if s := g.consensus.status(); err == nil && s.Term != term {
		return NotLeader(s)
	}
	return err
}

// CommitUnsealed, called on the leader, commits an entry in the given era. It returns a committed position at or
// after that entry. No seal that was proposed before the call can be committed any more.
func (g *Group) CommitUnsealed(ctx context.Context, era service.Era) (engine.Position, error) {
	if _, err := g.proposer.control(ctx, []byte{byte(codec.ControlTick)}); err != nil {
		return 0, err
	}
	at, err := g.consensus.awaitReadIndex(ctx)
	if err == nil && g.Eras().Now.ID != era.ID {
		return 0, engine.ErrConflict.Because("the era has been sealed")
	}
	return at, err
}

// SealEra, called on the leader, ends the present era. The reason is for service.Leadership.
func (g *Group) SealEra(ctx context.Context, why string) error {
	defer g.consensus.leave(ctx)()
	return g.leaders.handOver(g.consensus.status().Term, why, func() error { return g.consensus.log.Seal(ctx) })
}

// CheckSnapshots returns ErrUnsupported if the machine has no snapshots, and ErrConflict while they fail.
func (g *Group) CheckSnapshots(ctx context.Context) error {
	if f := g.a.snapshotFailures.last.Load(); f != nil {
		return f.refusal(g.cfg.Identity.Name)
	}
	if g.a.captures.areLong() && g.Status().Snapshot != 0 {
		return nil // no need to hold it up
	}
	return g.a.captures.withState(ctx, forSwitchCheck, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
		w.Machine.Release()
		return nil
	})
}
