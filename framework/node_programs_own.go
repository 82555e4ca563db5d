package framework

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/diarchy/diarchy/framework/programs"
)

// withOwn is Store.With, but fetches a program that the store lacks, or that turns out to be damaged.
func (d *depot) withOwn(ctx context.Context, ref programs.Ref, use func(programs.Bundle) error) error {
	found := false
	err := d.store.With(ref, func(b programs.Bundle) error {
		found = true
		return use(b)
	})
	if errors.Is(err, programs.ErrDamaged) {
		d.log.Error("a program on this node's disk is damaged, and was not run: fetching it again", "group", ref.Group, "err", err)
	} else if found || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := d.fetch(ctx, ref, d.sources(ref.Group)...); err != nil {
		return fmt.Errorf("fetch %s: %w", ref.Machine, err)
	}
	return d.store.With(ref, use)
}

// isRunning reports whether a replica of any group runs a machine on this node.
func (d *depot) isRunning(machine string) bool {
	for _, r := range d.replicas.all().byName {
		if g := r.live.Load(); g != nil {
			if m := g.Status().Machine; m.Machine == machine && m.State == "running" {
				return true
			}
		}
	}
	return false
}
