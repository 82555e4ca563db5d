package replica

import (
	"context"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// This file has the released methods that are another one with an argument fixed.

// CommitRestore makes a staged payload the group's state.
//
// Deprecated: Use [Group.RestoreStaged].
func (g *Group) CommitRestore(ctx context.Context, hash [32]byte) error {
	_, err := g.RestoreStaged(ctx, hash, false)
	return err
}

// CommitRestoreEmpty works like CommitRestore, but returns ErrConflict if the group has executed a command.
//
// Deprecated: Use [Group.RestoreStaged] with onlyEmpty.
func (g *Group) CommitRestoreEmpty(ctx context.Context, hash [32]byte) error {
	_, err := g.RestoreStaged(ctx, hash, true)
	return err
}

// TryMachine runs a [Trial] without options, and returns what the new machine reported from Open.
//
// Deprecated: Use [Trial.Run].
func (g *Group) TryMachine(ctx context.Context, machine string, at uint64) (opened fsm.Opened, err error) {
	opened, _, err = Trial{Machine: machine, At: at}.Run(ctx, g)
	return opened, err
}

// WaitIndex is WaitAfter for a caller that knows no history. It returns only the number.
//
// Deprecated: Use [Group.WaitAfter].
func (g *Group) WaitIndex(ctx context.Context, after uint64) (uint64, error) {
	now, err := g.WaitAfter(ctx, service.Token{Number: after})
	return now.Number, err
}

// Tail is TailFrom for a caller that knows no history.
//
// Deprecated: Use [Group.TailFrom].
func (g *Group) Tail(ctx context.Context, from uint64, each func(service.TailEntry) error) error {
	return g.TailFrom(ctx, service.Token{Number: from}, each)
}

// CloseSession removes a session, whoever owns it.
//
// Deprecated: Use [Group.CloseSessionAs] with the owner 0.
func (g *Group) CloseSession(ctx context.Context, id service.SessionID) error {
	return g.CloseSessionAs(ctx, id, 0)
}

// Halted is the phase of a machine that runs, but may not execute the next command. Its method String returns the
// service.MachineStatus.State of such a machine.
const Halted = phase(life.Halted)

// phase is the type of Halted.
type phase life.Phase

func (p phase) String() string { return life.Phase(p).String() }
