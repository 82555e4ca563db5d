package streamnet

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// tcpSocket implements socket.
type tcpSocket struct {
	raw syscall.RawConn

	// The arguments and results of the running tryWrite, so that a call allocates nothing.
	write func(fd uintptr)
	bufs  [][]byte
	wrote int
	err   error
}

// writevMax is the largest number of buffers in one system call.
const writevMax = 1024

// newSocket returns nil unless c is a TCP connection.
func newSocket(c net.Conn) socket {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return nil
	}
	s := &tcpSocket{raw: raw}
	s.write = func(fd uintptr) { s.wrote, s.err = unix.Writev(int(fd), s.bufs) }
	return s
}

func (s *tcpSocket) tryWrite(b *net.Buffers) (int, error) {
	s.bufs, s.wrote, s.err = (*b)[:min(len(*b), writevMax)], 0, nil
	err := s.raw.Control(s.write)
	s.bufs = nil
	if err == nil && s.err != unix.EAGAIN && s.err != unix.EINTR {
		err = s.err
	}
	if err != nil {
		return 0, err
	}
	wrote := max(s.wrote, 0)
	left := wrote
	for len(*b) > 0 && left >= len((*b)[0]) {
		left -= len((*b)[0])
		*b = (*b)[1:]
	}
	if left > 0 {
		(*b)[0] = (*b)[0][left:]
	}
	return wrote, nil
}
