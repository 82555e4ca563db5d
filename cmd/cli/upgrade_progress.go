package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// An upgrade takes as long as its state and its migrations need, so no fixed limit suits it. A command waits while a
// replica says that it works on one. That ends, because a node kills a plugin which misses its load_deadline.
//
// upgradeWaitMax replaces the limits that nodes set for a request without a deadline.
const upgradeWaitMax = 24 * time.Hour

// upgrading is the function "call" for a command that changes a group's machine.
func upgrading(cmd *cobra.Command, group string, f func(ctx context.Context, t *target) error) error {
	return follow(cmd, func(ctx context.Context, t *target) error {
		return t.whileUpgrading(ctx, cmd, group, func(ctx context.Context) error { return f(ctx, t) })
	})
}

// whileUpgrading runs a function that changes a group's machine, and shows how far the replicas have come. Unless
// --timeout was given, it ends the function only if they have shown nothing for that flag's default.
func (t *target) whileUpgrading(ctx context.Context, cmd *cobra.Command, group string, change func(context.Context) error) error {
	var doing, problem string // the last that were seen
	w := wait{limit: t.timeout, out: cmd.ErrOrStderr(), look: func(ctx context.Context) sight {
		s, _ := t.Group(group).Status(ctx) // no answer is no progress
		if problem = ""; len(s.GetProblems()) > 0 {
			problem = " (" + s.GetProblems()[0] + ")"
		}
		stages := progressOf(s, false)
		if stages == "" {
			return sight{lacks: "no replica has shown progress"}
		}
		doing = progressOf(s, true)
		return sight{stage: stages, detail: doing}
	}}
	// Without a leader the limit stays, so that the node can say why nothing has happened.
	if t.given == 0 && t.hasLeader(ctx, group) {
		w.limit, w.patience = upgradeWaitMax, t.timeout
	}
	deadline := time.Now().Add(w.limit)
	switch err := w.run(ctx, change); {
	case isStalled(err):
		return fmt.Errorf("%s%s; --timeout waits for a fixed time instead: %w", err, problem, errors.Unwrap(err))
	case err != nil && doing != "" && time.Until(deadline) < time.Second: // a node answers just before the deadline
		return fmt.Errorf("--timeout %s has ended the wait (%s); without it, the command waits as long as there is progress: %w",
			w.limit, doing, err)
	default:
		return err
	}
}

func (t *target) hasLeader(ctx context.Context, group string) bool {
	ctx, cancel := context.WithTimeout(ctx, t.timeout/3)
	defer cancel()
	s, _ := t.Group(group).Status(ctx)
	return s.GetLeader() != ""
}

// progressOf says what the replicas do for an upgrade, or returns "".
func progressOf(s *pb.GroupStatusResponse, withBytes bool) string {
	var stages []string
	nodes := map[string][]string{}
	for _, r := range s.GetReplicas() {
		stage := stageOf(r.GetMachine(), withBytes)
		if stage == "" || !r.GetReachable() {
			continue
		}
		if nodes[stage] == nil {
			stages = append(stages, stage)
		}
		nodes[stage] = append(nodes[stage], r.GetName())
	}
	for i, stage := range stages {
		stages[i] = strings.Join(nodes[stage], ", ") + ": " + stage
	}
	return strings.Join(stages, "; ")
}

func stageOf(m *pb.MachineStatus, withBytes bool) string {
	switch trial := m.GetTrial(); {
	case m.GetUpgrade() != "":
		return "switching, while commands wait"
	case trial.GetBytes() > 0 && withBytes:
		return fmt.Sprintf("%s (%s)", trial.GetStage(), bytesText(trial.GetBytes()))
	case trial != nil:
		return trial.GetStage()
	case isSaving(m.GetKept()):
		return "serving, and saving the state from before the upgrade"
	}
	return ""
}

func isSaving(k *pb.KeptStatus) bool { return k != nil && k.GetFile() == "" && k.GetError() == "" }

// awaitKept waits until a replica has the state from before the upgrade to a machine on its disk, and returns that as
// NODE:PATH. Otherwise it says why none has.
func (t *target) awaitKept(ctx context.Context, group, machine string) (kept, whyNot string) {
	ended := poll(ctx, progressEvery, func() bool {
		s, _ := t.Group(group).Status(ctx)
		saving := false
		for _, r := range s.GetReplicas() {
			switch k := r.GetMachine().GetKept(); {
			case !r.GetReachable() || r.GetMachine().GetRuns() != machine:
			case k.GetFile() != "":
				kept = r.GetName() + ":" + k.GetFile()
				return true
			case k.GetError() != "":
				whyNot = fmt.Sprintf("on %s, %s", r.GetName(), k.GetError())
			case isSaving(k):
				saving = true
			}
		}
		return !saving
	})
	switch {
	case kept != "":
		return kept, ""
	case ended && whyNot != "":
		return "", "the state from before the upgrade is NOT kept: " + whyNot
	}
	return "", "no replica has saved the state from before the upgrade, or not yet: see docs/developing/rollback.md"
}
