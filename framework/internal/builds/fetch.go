package builds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// storeFetched stores a bundle that comes from another node.
func (rg *Registry) storeFetched(ctx context.Context, group string, b programs.Bundle) error {
	if rg.cfg.Signers == nil {
		return errNoDeploy
	}
	return rg.store.Share(ctx, group, b)
}

// GetLocal writes this node's copy of a build. It asks no other node.
func (rg *Registry) GetLocal(ref programs.Ref, w io.Writer) error {
	return rg.store.With(ref, func(b programs.Bundle) error {
		_, err := b.WriteTo(w)
		return err
	})
}

// Get sends this node's copy, or passes another node's through.
func (rg *Registry) Get(ctx context.Context, ref programs.Ref, w io.Writer) (err error) {
	begun := false
	send := func(b programs.Bundle) error {
		begun = true
		_, err := b.WriteTo(w)
		return err
	}
	if err = rg.store.With(ref, send); begun {
		return err
	}
	if err := rg.cfg.Catalogue.CheckDeployed(ctx, ref.Group, ref.Machine); err != nil {
		return err
	}
	for _, id := range rg.sources(ref.Group) {
		if err = rg.withRemote(ctx, id, ref, send); begun {
			return err
		}
	}
	return noSource(ref)
}

func noSource(ref programs.Ref) error {
	return engine.ErrConflict.Because("no node that can be reached has %.200s: start the nodes that are down, or deploy this build again", ref.Machine)
}

// sources returns the other nodes, those of the group first.
func (rg *Registry) sources(group string) (ids []engine.NodeID) {
	v := rg.cfg.Views.Get()
	if g := v.ByName[group]; g != nil {
		ids = slices.Clone(g.Placed)
	}
	for _, n := range v.State.Nodes {
		if !slices.Contains(ids, n.ID) {
			ids = append(ids, n.ID)
		}
	}
	return slices.DeleteFunc(ids, func(id engine.NodeID) bool { return id == rg.cfg.ID || rg.cfg.Gossip.Gone(id) })
}

// withRemote is Store.With for another node's store.
func (rg *Registry) withRemote(ctx context.Context, id engine.NodeID, ref programs.Ref, use func(programs.Bundle) error) error {
	return rg.cfg.Others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) error {
		ctx, cancel := context.WithCancel(ctx) // only a stall ends the transfer, because the next one would start from the beginning
		defer cancel()
		opening := time.AfterFunc(transferStall, cancel)
		stream, err := p.Bulk.Program(ctx, &peerpb.ProgramRequest{Group: ref.Group, Machine: ref.Machine})
		opening.Stop()
		if err != nil {
			return p.CallError(err, false, false)
		}
		b, err := programs.ReadMachine(&peer.ChunkReader{Next: func() (*peerpb.Chunk, error) {
			defer time.AfterFunc(transferStall, cancel).Stop()
			c, err := stream.Recv()
			if err != nil && !peer.IsEnd(err) {
				err = p.CallError(err, false, false)
			}
			return c, err
		}}, ref.Machine)
		if err != nil {
			return err
		}
		return use(b)
	})
}

// fetch takes a build from the first of some nodes that has it with an allowed signature.
func (rg *Registry) fetch(ctx context.Context, ref programs.Ref, from ...engine.NodeID) (last error) {
	var refusal error
	for _, id := range from {
		last = rg.withRemote(ctx, id, ref, func(b programs.Bundle) error {
			refusal = rg.storeFetched(ctx, ref.Group, b)
			return refusal
		})
		if last == nil {
			rg.cfg.Log.Info("took a program", "group", ref.Group, "machine", ref.Machine, "from", rg.cfg.Views.Get().NodeName(id))
			return nil
		}
	}
	if peer.IsUnreachable(last) && len(from) == 1 {
		return last
	}
	return cmp.Or(refusal, noSource(ref))
}

// withLocal is Store.With, but fetches a build that the store lacks, or that turns out to be corrupt.
func (rg *Registry) withLocal(ctx context.Context, ref programs.Ref, use func(programs.Bundle) error) error {
	found := false
	err := rg.store.With(ref, func(b programs.Bundle) error {
		found = true
		return use(b)
	})
	if errors.Is(err, programs.ErrDamaged) {
		rg.cfg.Log.Error("a program on this node's disk is damaged, and was not run: fetching it again", "group", ref.Group, "err", err)
	} else if found || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := rg.fetch(ctx, ref, rg.sources(ref.Group)...); err != nil {
		return fmt.Errorf("fetch %s: %w", ref.Machine, err)
	}
	return rg.store.With(ref, use)
}
