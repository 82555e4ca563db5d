package service

import (
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
)

// DeployedPrefix begins GroupSpec.Machine for a deployed program, so that it never stands for another machine.
const DeployedPrefix = "deployed:"

// IsDeployed reports whether a machine is a deployed program.
func IsDeployed(machine string) bool { return strings.HasPrefix(machine, DeployedPrefix) }

// How many programs the catalogue lists.
const (
	ProgramsMax          = 4096
	GroupProgramsMax     = 256
	GroupProgramBytesMax = 4 << 30
)

// A Program is what the catalogue knows of a build. Nothing in it allows a node to run the build.
type Program struct {
	Group   string   `json:"group"`
	Machine string   `json:"machine"`
	Systems []string `json:"systems,omitempty"`
	Bytes   int64    `json:"bytes,omitempty"`
	// By has first sent it, at Sent, in seconds since 1970. Key is the fingerprint of the key that has signed it last.
	By   string `json:"by,omitempty"`
	Sent int64  `json:"sent,omitempty"`
	Key  string `json:"key,omitempty"`
	// Until is the position in the group's log at which another machine last took over from it; 0 if none has.
	Until engine.Position `json:"until,omitempty"`
}

// Programs is what a deploy needs to know beforehand.
type Programs struct {
	// Machine is what the group runs; "" if there is no such group.
	Machine string `json:"machine"`
	// Programs has the oldest first.
	Programs []Program `json:"programs"`
	// Systems are those of the nodes that take programs, such as linux/amd64. While a node does not answer, they
	// include those of the group's present program.
	Systems []string `json:"systems"`
}

// A ProgramReport says which nodes have taken a program. All are given by their names.
type ProgramReport struct {
	Machine string `json:"machine"`
	Key     string `json:"key"`
	// Nodes have it. Absent have not answered, and fetch it when they need it.
	Nodes  []string `json:"nodes"`
	Absent []string `json:"absent,omitempty"`
	// Refused has the reasons of the nodes that cannot run it. A new group will be placed on other nodes. A
	// node of an existing group may only lack room, and fetches it later; any other refusal is an error.
	Refused map[string]string `json:"refused,omitempty"`
}

// DeployStatus describes a node that takes programs.
type DeployStatus struct {
	System string `json:"system"`
	// Disallowed are the programs that run on it although its signers no longer allow their Key.
	Disallowed []Program `json:"disallowed,omitempty"`
	// SignersErr says why its file of signers cannot be used.
	SignersErr string `json:"signers_error,omitempty"`
	// SignersIgnored describes the first line of that file that the node does not understand.
	SignersIgnored string `json:"signers_ignored,omitempty"`
}
