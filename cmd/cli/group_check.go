package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/spf13/cobra"
)

const groupCheckLong = `Have the replicas compare their whole states and check their files now, and wait for the verdict.
A group does this automatically, as often as the size of its state allows. Commands go on meanwhile.
So a state in memory is not compared if the leader takes 0.2 s or more to capture it.

The verdict has its usual effects: a replica that the majority outvotes is quarantined and rebuilt.
The exit code is 1 unless every replica was checked and has passed. Without --timeout, the command
waits as long as the check takes, while the group has a leader whose state machine runs.`

func groupCheckCommand() *cobra.Command {
	return &cobra.Command{
		Use: "check GROUP", Short: "Compare the replicas' states and check their files now", Long: groupCheckLong,
		Example: "  diarchy group check orders", Args: exactly("GROUP"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return follow(cmd, func(ctx context.Context, t *target) error {
				found, err := t.checkStates(ctx, args[0])
				if err != nil {
					return err
				}
				return printCheck(cmd, args[0], found)
			})
		},
	}
}

func (t *target) checkStates(ctx context.Context, group string) (found *pb.CheckStatesResponse, err error) {
	leader := need{group, leadersMachineRuns, "the group has had no leader whose machine runs"}
	err = t.whileMet(ctx, leader, func(ctx context.Context) (err error) {
		found, err = t.Group(group).CheckStates(ctx)
		return err
	})
	return found, err
}

func leadersMachineRuns(s *pb.GroupStatusResponse) bool {
	return slices.ContainsFunc(s.GetReplicas(), func(r *pb.ReplicaStatus) bool {
		state := r.GetMachine().GetState()
		return r.GetNode() == s.GetLeader() && (state == "running" || state == "slow")
	})
}

func printCheck(cmd *cobra.Command, group string, found *pb.CheckStatesResponse) error {
	rep, failed := service.StateReport{Number: found.GetNumber()}, 0
	var rows [][]string
	for _, r := range found.GetReplicas() {
		outcome := service.StateOutcome(r.GetOutcome())
		if outcome != service.StateAgrees && outcome != service.StateSound {
			failed++
		}
		rep.Replicas = append(rep.Replicas, service.CheckedReplica{
			Node: engine.NodeID(r.GetNode()), Name: r.GetName(), Outcome: outcome, Detail: r.GetDetail(),
		})
		rows = append(rows, []string{r.GetName(), r.GetOutcome(), orDash(r.GetDetail())})
	}
	if err := table(cmd, rep, []string{"NODE", "OUTCOME", "DETAIL"}, rows); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%d of %d replicas have not passed the check after command %d: see 'diarchy group status %s'",
		failed, len(rows), rep.Number, group)
}

// statesRow says when a group's states were last checked, and when they last agreed.
type statesRow struct {
	CheckedAt    time.Time `json:"checked_at,omitzero"`
	AgreedAt     time.Time `json:"agreed_at,omitzero"`
	AgreedNumber uint64    `json:"agreed_number,omitempty"`
	// NotCompared is the leader's reason for not comparing them.
	NotCompared string `json:"not_compared,omitempty"`
}

// statesRowOf takes the word of the replica that knows the newest check.
func statesRowOf(s *pb.GroupStatusResponse) (row statesRow) {
	var newest *pb.ReplicaStatus
	for _, r := range s.GetReplicas() {
		if r.GetNode() == s.GetLeader() && !s.GetInfo().GetSystem() {
			row.NotCompared = r.GetStatesNotCompared()
		}
		if r.GetStatesCheckedAt() > newest.GetStatesCheckedAt() {
			newest = r
		}
	}
	if newest != nil {
		row.CheckedAt = time.Unix(0, newest.GetStatesCheckedAt()).UTC()
	}
	if newest.GetStatesAgreedAt() != 0 {
		row.AgreedAt, row.AgreedNumber = time.Unix(0, newest.GetStatesAgreedAt()).UTC(), newest.GetStatesAgreedNumber()
	}
	return row
}

// text returns the lines for the status.
func (s statesRow) text() string {
	if s.NotCompared == "" {
		return s.lastCheck()
	}
	return s.lastCheck() + "the states are not compared: " + display.Cell(s.NotCompared) + "\n"
}

// lastCheck is "" for a group that was never checked.
func (s statesRow) lastCheck() string {
	ago := func(t time.Time) string { return max(time.Since(t), 0).Round(time.Second).String() + " ago" }
	switch {
	case !s.AgreedAt.IsZero():
		return fmt.Sprintf("the states last agreed %s, after command %d\n", ago(s.AgreedAt), s.AgreedNumber)
	case !s.CheckedAt.IsZero():
		return fmt.Sprintf("the state was last checked %s\n", ago(s.CheckedAt))
	}
	return ""
}
