package framework

import (
	"context"
	"io"

	"github.com/diarchy/diarchy/framework/service"
)

// This file has the released methods that are another one with an argument fixed. The interfaces of package
// service still have them, because other implementations may lack the wider methods.

// CloseSession implements Service.
//
// Deprecated: Use [Node.CloseSessionAs].
func (n *Node) CloseSession(ctx context.Context, group string, id service.SessionID) error {
	return n.CloseSessionAs(ctx, group, id, 0)
}

// Tail implements Service.
//
// Deprecated: Use [Node.TailFrom].
func (n *Node) Tail(ctx context.Context, group string, from uint64, each func(service.TailEntry) error) error {
	return n.TailFrom(ctx, group, service.Token{Number: from}, each)
}

// WaitIndex implements Service.
//
// Deprecated: Use [Node.WaitAfter].
func (n *Node) WaitIndex(ctx context.Context, group string, after uint64) (uint64, error) {
	now, err := n.WaitAfter(ctx, group, service.Token{Number: after})
	return now.Number, err
}

// RestoreBackup implements Service.
//
// Deprecated: Use [Node.Restore].
func (n *Node) RestoreBackup(ctx context.Context, group string, r io.Reader) (service.SnapshotReport, error) {
	return n.Restore(ctx, group, r, service.RestoreOptions{})
}

// RestoreEmpty implements service.EmptyRestorer.
//
// Deprecated: Use [Node.Restore].
func (n *Node) RestoreEmpty(ctx context.Context, group string, r io.Reader) (service.SnapshotReport, error) {
	return n.Restore(ctx, group, r, service.RestoreOptions{OnlyEmpty: true})
}

// Upgrade implements Service.
//
// Deprecated: Use [Node.UpgradeWith].
func (n *Node) Upgrade(ctx context.Context, group, machine string) (service.UpgradeReport, error) {
	return n.UpgradeWith(ctx, group, machine, service.UpgradeOptions{})
}

// Resolve implements Service.
//
// Deprecated: Use [Node.ResolveDropping].
func (n *Node) Resolve(ctx context.Context, group string, r service.Resolution) error {
	return n.ResolveDropping(ctx, group, r, nil)
}
