//go:build unix

package dev

import (
	"fmt"
	"net"
	"os"
	"syscall"
)

// socketPair makes a bidirectional connection. The child can use its end as standard input.
func socketPair() (parent net.Conn, child *os.File, err error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, fmt.Errorf("make a pair of sockets: %w", err)
	}
	ours := os.NewFile(uintptr(fds[0]), "child")
	defer ours.Close() // net.FileConn has duplicated the file descriptor
	child = os.NewFile(uintptr(fds[1]), "parent")
	if parent, err = net.FileConn(ours); err != nil {
		_ = child.Close()
		return nil, nil, fmt.Errorf("make a pair of sockets: %w", err)
	}
	return parent, child, nil
}
