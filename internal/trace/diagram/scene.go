// Package diagram draws sequence diagrams of consensus protocols as SVG. It knows no protocol, and
// the picture depends only on its input. Each replica is a vertical line, time runs downwards, and
// each step has a line of text beside it.
//
// Scenes that are drawn together share one time axis. That axis is not linear: an election of 2 ms
// could not be read below a timeout of 500 ms. So each line of text begins with its time.
//
// Read scene.go first, then layout.go and draw.go.
package diagram

// Scene is a part of a run. Its JSON form is part of the report of a comparison.
type Scene struct {
	Title string `json:"title,omitempty"`
	Lanes []Lane `json:"lanes"`
	// Anchor is the moment that is drawn at the same height as the Anchor of other scenes.
	Anchor float64 `json:"anchor_us,omitempty"`
	// Steps are in the order of their At.
	Steps []Step `json:"steps"`
}

// Lane is a replica, with its role at the beginning of the scene.
type Lane struct {
	Node string `json:"node"`
	Role string `json:"role,omitempty"`
}

// The roles that have their own look. All others look like a follower.
const (
	Leader    = "leader"
	Candidate = "candidate"
	Stopped   = "stopped"
)

// Step is something that a replica does, or that happens to it.
type Step struct {
	Kind Kind `json:"kind"`
	// Node is empty for a note about the whole scene. Peer is the receiver of a message.
	Node string `json:"node,omitempty"`
	Peer string `json:"peer,omitempty"`
	// At is the step's time in microseconds. End is when a message arrived, or a write was durable.
	At  float64 `json:"at_us"`
	End float64 `json:"end_us,omitempty"`
	// Unfinished is set for a message that did not arrive, and a write that did not become durable.
	Unfinished bool `json:"unfinished,omitempty"`
	// Text follows the names of the nodes. A role without a text only changes the look of its lane.
	Text string `json:"text,omitempty"`
	// Purpose is an engine.TracePurpose. It decides the colour of a message.
	Purpose string `json:"purpose,omitempty"`
	// Role is the node's role from this step on. It is empty if the role stays.
	Role string `json:"role,omitempty"`
}

// Kind is the kind of a Step.
type Kind string

// The kinds of Step.
const (
	Message Kind = "message"
	Sync    Kind = "sync"
	Commit  Kind = "commit"
	Role    Kind = "role"
	Note    Kind = "note"
	// Fault is done to a node from outside.
	Fault Kind = "fault"
)

// hasEnd reports whether End is set.
func (s *Step) hasEnd() bool { return (s.Kind == Message || s.Kind == Sync) && !s.Unfinished }
