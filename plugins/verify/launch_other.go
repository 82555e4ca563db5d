//go:build !(linux && amd64)

package verify

import "os/exec"

// movesClocks is false: on this system, all processes have the host's clock, name, network and
// files.
var movesClocks = false

// launch starts cmd with as much of s as this system supports.
func (s surroundings) launch(cmd *exec.Cmd) error {
	cmd.Dir = s.dir
	cmd.Env = append(s.env[:len(s.env):len(s.env)], cmd.Env...)
	return cmd.Start()
}

func hasOwnClock(int) bool { return false }
