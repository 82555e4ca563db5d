package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

// An upgrade takes as long as its state and its migrations need, so no fixed limit suits it. A command waits while a
// replica says that it works on one. That ends, because a node kills a plugin which misses its load_deadline.
const (
	// upgradeWaitMax replaces the limits that nodes set for a request without a deadline.
	upgradeWaitMax = 24 * time.Hour
	progressEvery  = time.Second
	// progressRepeated is how often a stage is shown again.
	progressRepeated = 10 * time.Second
)

var errNoProgress = errors.New("no progress")

// upgrading is the function "call" for a command that changes a group's machine.
func upgrading(cmd *cobra.Command, group string, f func(ctx context.Context, t *target) error) error {
	return follow(cmd, func(ctx context.Context, t *target) error {
		return t.whileUpgrading(ctx, cmd, group, func(ctx context.Context) error { return f(ctx, t) })
	})
}

// whileUpgrading runs a function that changes a group's machine, and shows how far the replicas have come. Unless
// --timeout was given, it ends the function only if they have shown nothing for that flag's default.
func (t *target) whileUpgrading(ctx context.Context, cmd *cobra.Command, group string, change func(context.Context) error) error {
	w := &upgradeWatch{t: t, cmd: cmd, group: group, began: time.Now()}
	limit := t.timeout
	// Without a leader the limit stays, so that the node can say why nothing has happened.
	if !cmd.Flags().Changed("timeout") && w.status(ctx).GetLeader() != "" {
		limit, w.givesUp = upgradeWaitMax, true
	}
	deadline := w.began.Add(limit)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		end(w.watch(ctx))
	}()
	err := change(ctx)
	end(nil)
	<-watched
	switch {
	case err == nil:
		return nil
	case context.Cause(ctx) == errNoProgress:
		return fmt.Errorf("no replica has shown progress for %s%s; --timeout waits for a fixed time instead: %w", t.timeout, w.problem, err)
	case w.doing != "" && time.Until(deadline) < time.Second: // a node answers just before the deadline
		return fmt.Errorf("--timeout %s has ended the wait (%s); without it, the command waits as long as there is progress: %w",
			limit, w.doing, err)
	}
	return err
}

// An upgradeWatch follows a group's status.
type upgradeWatch struct {
	t       *target
	cmd     *cobra.Command
	group   string
	began   time.Time
	givesUp bool

	doing   string // at the last look that has found anything
	problem string // the group's first, to append to a message
}

// status returns nil if there is no answer.
func (w *upgradeWatch) status(ctx context.Context) *pb.GroupStatusResponse {
	ctx, cancel := context.WithTimeout(ctx, w.t.timeout/3)
	defer cancel()
	s, _ := w.t.Group(w.group).Status(ctx)
	return s
}

// watch returns errNoProgress, or nil when ctx has ended.
func (w *upgradeWatch) watch(ctx context.Context) error {
	var shown string
	var shownAt time.Time
	for active := time.Now(); notify.Sleep(ctx, progressEvery); {
		s := w.status(ctx)
		if w.problem = ""; len(s.GetProblems()) > 0 {
			w.problem = " (" + s.GetProblems()[0] + ")"
		}
		stages := progressOf(s, false)
		if stages == "" {
			if w.givesUp && time.Since(active) >= w.t.timeout {
				return errNoProgress
			}
			continue
		}
		if active, w.doing = time.Now(), progressOf(s, true); stages != shown || time.Since(shownAt) >= progressRepeated {
			shown, shownAt = stages, active
			fmt.Fprintf(w.cmd.ErrOrStderr(), "  %s, %s\n", time.Since(w.began).Round(time.Second), display.Cell(w.doing))
		}
	}
	return nil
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
	for {
		s, _ := t.Group(group).Status(ctx)
		saving := false
		for _, r := range s.GetReplicas() {
			switch k := r.GetMachine().GetKept(); {
			case !r.GetReachable() || r.GetMachine().GetRuns() != machine:
			case k.GetFile() != "":
				return r.GetName() + ":" + k.GetFile(), ""
			case k.GetError() != "":
				whyNot = fmt.Sprintf("on %s, %s", r.GetName(), k.GetError())
			case isSaving(k):
				saving = true
			}
		}
		if !saving && whyNot != "" {
			return "", "the state from before the upgrade is NOT kept: " + whyNot
		}
		if !saving || !notify.Sleep(ctx, progressEvery) {
			return "", "no replica has saved the state from before the upgrade, or not yet: see docs/developing/rollback.md"
		}
	}
}
