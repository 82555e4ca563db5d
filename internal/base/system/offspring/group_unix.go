//go:build unix

package offspring

import "syscall"

// SignalGroup sends a signal to the process group that a descendant leads. It refuses once the leader has been
// waited for, because the group's id may then be another's.
func SignalGroup(leader int, s syscall.Signal) error {
	if err := Signal(leader, syscall.Signal(0)); err != nil {
		return err
	}
	return syscall.Kill(-leader, s)
}
