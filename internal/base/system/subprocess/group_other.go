//go:build !unix

package subprocess

import "os/exec"

// ownProcessGroup does nothing on this system. Without process groups only the command
// itself is killed on timeout, not its children.
func ownProcessGroup(*exec.Cmd) {}
