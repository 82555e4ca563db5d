package fsmtest

import (
	"context"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

func checkFreesRoom(r *rig) error {
	quiet, s, err := r.startPair(nil)
	if err != nil {
		return err
	}
	m, ok := s.m.(fsm.RoomFreer)
	if !ok {
		return notApplicable("the machine marks no commands that free room")
	}
	random := r.random(streamCommands)
	for _, b := range r.split(r.load(), usualBatch) {
		for _, command := range [][]byte{b[0].Data, Mutated(random, b[0].Data), RandomBytes(random, 64), nil} {
			if err := s.call("FreesRoom", func(ctx context.Context) error { m.FreesRoom(ctx, command); return nil }); err != nil {
				return fmt.Errorf("about %s: %w", script.Shown(command), err)
			}
		}
		if err := sameApply(b, quiet, s); err != nil {
			return fmt.Errorf("after calls of FreesRoom: %w", err)
		}
	}
	return r.compareStates(quiet, s)
}
