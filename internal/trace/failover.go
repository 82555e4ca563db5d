package trace

import (
	"errors"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// Failover is the replacement of a leader. Its JSON form is part of the report of a comparison.
type Failover struct {
	// DetectionUS is from the fault until another replica first asks for a new leader, and ElectionUS
	// from then until there is one.
	DetectionUS float64 `json:"detection_us"`
	ElectionUS  float64 `json:"election_us"`
	// FirstCommitUS is from then until the new leader commits a new command, so it includes the time in which
	// clients find that leader. It is 0 if no command came.
	FirstCommitUS float64 `json:"first_commit_us"`
	// ClientsUS is from the fault until a client's next write was acknowledged. It is 0 if that was not measured.
	ClientsUS float64 `json:"clients_us,omitempty"`
	// Reasons are the notes of the replica that ended the detection.
	Reasons []string `json:"reasons,omitempty"`
	// Messages and Syncs count those of the election, on the nodes without the fault.
	Messages int           `json:"messages"`
	Syncs    int           `json:"syncs"`
	Scene    diagram.Scene `json:"scene"`
}

// TotalUS is the time of all phases.
func (f Failover) TotalUS() float64 { return f.DetectionUS + f.ElectionUS + f.FirstCommitUS }

var errNoFailover = errors.New("no other replica became the leader")

// settleUS is how long after the election its last messages may be sent.
const settleUS = 10_000

// Failover analyses the replacement of r.Leader, whose fault was at r.From. The text follows that node's name: "killed".
func (r *Recording) Failover(fault string) (Failover, error) {
	all := slices.DeleteFunc(r.steps(), func(s step) bool { return s.event.Group != "" && s.event.Era != r.era })
	elected := slices.IndexFunc(all, func(s step) bool { return s.Role == diagram.Leader && s.Node != r.Leader })
	if elected < 0 {
		return Failover{}, errNoFailover
	}
	leader := all[elected]
	detected := all[slices.IndexFunc(all, func(s step) bool {
		asks := s.Role == diagram.Candidate || s.Kind == diagram.Message && s.event.Purpose == engine.PurposeElection
		return s.Node != r.Leader && (asks || s.Role == diagram.Leader)
	})]
	f := Failover{DetectionUS: detected.At, ElectionUS: leader.At - detected.At}
	end := leader.At
	if first := slices.IndexFunc(all[elected:], func(s step) bool {
		return s.Kind == diagram.Commit && s.Node == leader.Node && s.event.Commands > 0 && s.event.Term >= leader.event.Term
	}); first >= 0 {
		end = all[elected+first].At
		f.FirstCommitUS = end - leader.At
	}
	chosen := slices.DeleteFunc(all, func(s step) bool { return !r.belongsToFailover(&s, &leader, end) })
	for i, s := range chosen {
		if s.Peer == r.Leader && s.End > end+settleUS { // it was held up until the fault had ended
			chosen[i].End, chosen[i].Unfinished = 0, true
		}
		switch {
		case s.Kind == diagram.Note && s.Node == detected.Node && s.At <= detected.At:
			f.Reasons = append(f.Reasons, s.Text)
		case s.event.Purpose != engine.PurposeElection || s.Node == r.Leader:
		case s.Kind == diagram.Message:
			f.Messages++
		case s.Kind == diagram.Sync:
			f.Syncs++
		}
	}
	first := step{Step: diagram.Step{Kind: diagram.Fault, Node: r.Leader, Role: diagram.Stopped, Text: fault}}
	f.Scene = r.scene(slices.Insert(chosen, 0, first), stepsMax)
	f.Scene.Anchor = f.DetectionUS
	return f, nil
}

// belongsToFailover chooses the steps to draw, up to the given end. It leaves out heartbeats, the replication of the
// old term, and what the old leader does in vain.
func (r *Recording) belongsToFailover(s, leader *step, end float64) bool {
	isElection := s.event.Purpose == engine.PurposeElection || s.Kind == diagram.Role
	if isElection {
		end = max(end, leader.At+settleUS)
	}
	switch {
	case s.At > end || s.event.Purpose == engine.PurposeHeartbeat:
		return false
	case s.Node == r.Leader:
		return isElection && !s.Unfinished && s.End <= end+settleUS
	case s.Kind == diagram.Commit:
		return s.Node == leader.Node && s.At >= leader.At
	case s.event.Purpose == engine.PurposeReplication:
		return s.At >= leader.At && s.Peer != r.Leader
	}
	return true
}
