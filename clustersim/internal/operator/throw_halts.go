package operator

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/level"
)

// This file has what happens to the group of a step "throwing" before its senders begin.

// leaveUndecided lets the leader stop or hand over while commands that throw wait in its log. Their senders have
// given up, so it has no reason to wait for them. The result is false below level.HandoverNotes.
func (t *throwing) leaveUndecided() bool {
	leader := t.w.Computer(leaderOf(t.before).GetName())
	if s, _ := leader.Replica(world.BrittleGroup); s.Level < level.HandoverNotes {
		return false
	}
	defer t.w.Steps.Begin()()
	hasty := t.clientOf(leader)
	defer hasty.Close()
	var all sync.WaitGroup
	for i := range commandsEach {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 150*time.Millisecond)
			defer cancel()
			_, _ = hasty.Group(world.BrittleGroup).Propose(ctx, fmt.Append(nil, -1-i))
		})
	}
	all.Wait()
	if plan.OneOf(t.r, true, true, false) {
		t.w.Say("operator", "%s is stopped, and started again", leader.Name)
		leader.Stop()
		leader.Enable()
		t.w.Count(leaderLeft)
		return true
	}
	ctx, cancel := context.WithTimeout(context.Background(), throwingTime)
	defer cancel()
	t.w.Say("operator", "diarchy group transfer %s", world.BrittleGroup)
	t.count(leaderLeft, t.group.Transfer(ctx, ""))
	return true
}

// lackDisk lets the followers' machines fail at a command that the leader acknowledges, and kills the leader. The
// operator tries to skip the command. Then the disks have room again, and the group must go on by itself with the command.
func (t *throwing) lackDisk() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*throwingTime)
	defer cancel()
	defer t.w.Steps.Begin()()
	leader := t.w.Computer(leaderOf(t.before).GetName())
	lack := func(lacks bool) {
		for _, v := range voters(t.before) {
			t.w.Computer(v.GetName()).BrittleLacksDisk.Store(lacks && v.GetName() != leader.Name)
		}
	}
	defer lack(false)
	t.w.Say("fault", "the machines of %s lack disk, but for that of %s", world.BrittleGroup, leader.Name)
	lack(true)
	const n = senders*commandsEach + 1
	if _, err := t.group.Propose(ctx, fmt.Append(nil, n)); err != nil {
		t.w.Fail(SkipGoesOn, "the leader's machine has disk, and a command has failed: %v", err)
	}
	t.acknowledged = append(t.acknowledged, n)
	defer leader.Hold()()
	t.w.Say("fault", "%s is killed", leader.Name)
	leader.Kill()
	for world.Sleep(ctx, 500*time.Millisecond) {
		s, _ := status(ctx, t.cl, world.BrittleGroup)
		if m := leaderOf(s).GetMachine(); m.GetState() == "halted" {
			t.w.Say("operator", "diarchy group resolve %s --at %d --skip", world.BrittleGroup, m.GetHalted().GetNumber())
			if t.group.Skip(ctx, m.GetHalted().GetNumber()) != nil {
				t.w.Count(skipRefused)
			}
			break
		}
	}
	t.w.Say("fault", "the machines have disk again")
	lack(false)
	for {
		_, err := t.read(ctx, t.group, client.Linearizable)
		if err == nil {
			return
		}
		if !world.Sleep(ctx, 500*time.Millisecond) {
			t.w.Fail(SkipGoesOn, "the machines have disk again, and a read fails: %v", err)
			return
		}
	}
}
