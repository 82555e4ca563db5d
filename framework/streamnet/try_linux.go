package streamnet

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// tryWriter writes to a TCP connection, but never waits for room in the send buffer. Its
// fields hold the arguments and results of the running call, so that a call allocates
// nothing. It must not run at the same time as another write. It ignores the write deadline.
type tryWriter struct {
	raw   syscall.RawConn
	call  func(fd uintptr)
	bufs  [][]byte
	wrote int
	err   error
}

// writevMax is the largest number of buffers in one system call.
const writevMax = 1024

func newTryWriter(c net.Conn) *tryWriter {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return nil
	}
	w := &tryWriter{raw: raw}
	w.call = func(fd uintptr) {
		if len(w.bufs) == 1 {
			w.wrote, w.err = unix.Write(int(fd), w.bufs[0])
		} else {
			w.wrote, w.err = unix.Writev(int(fd), w.bufs)
		}
	}
	return w
}

// write writes as much of b as fits into the send buffer now. It removes the written bytes from b
// and returns their number.
func (w *tryWriter) write(b *net.Buffers) (int, error) {
	w.bufs, w.wrote, w.err = (*b)[:min(len(*b), writevMax)], 0, nil
	err := w.raw.Control(w.call)
	w.bufs = nil
	if err == nil && w.err != unix.EAGAIN && w.err != unix.EINTR {
		err = w.err
	}
	if err != nil {
		return 0, err
	}
	wrote := max(w.wrote, 0)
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
