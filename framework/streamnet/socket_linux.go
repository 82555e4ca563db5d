package streamnet

import (
	"cmp"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/internal/race"
)

// tcpSocket implements socket.
type tcpSocket struct {
	*net.TCPConn
	raw syscall.RawConn

	// The arguments and results of the running tryWrite, so that a call allocates nothing.
	write func(fd uintptr)
	bufs  [][]byte
	wrote int
	err   error

	mu      sync.Mutex
	reading bool // readEach runs
	closed  bool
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
	s := &tcpSocket{TCPConn: t, raw: raw}
	s.write = func(fd uintptr) {
		if len(s.bufs) == 1 && isShort(s.bufs[0]) {
			s.wrote, s.err = shortCall(unix.SYS_SENDTO, fd, s.bufs[0], unix.MSG_NOSIGNAL)
		} else {
			s.wrote, s.err = unix.Writev(int(fd), s.bufs)
		}
	}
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

// readEach stays in one call of RawConn.Read. Each new call would make the poller forget that bytes
// have arrived, and so would have to begin with a read.
func (s *tcpSocket) readEach(buf []byte, got func(n int) (more bool)) (err error) {
	if s.setReading(true) {
		return net.ErrClosed
	}
	waitErr := s.raw.Read(func(fd uintptr) (done bool) {
		for {
			n, readErr := read(fd, buf)
			switch {
			case readErr == unix.EINTR:
			case readErr == unix.EAGAIN:
				return false
			case readErr != nil:
				err = os.NewSyscallError("read", readErr)
				return true
			case n == 0:
				err = io.EOF
				return true
			case !got(n):
				return true
			case n < len(buf):
				return false // no more bytes are there, so wait for the next ones
			}
		}
	})
	if s.setReading(false) {
		_ = s.TCPConn.Close() // Close has left this to readEach
		return net.ErrClosed
	}
	return cmp.Or(err, waitErr)
}

func read(fd uintptr, buf []byte) (int, error) {
	if isShort(buf) {
		return shortCall(unix.SYS_RECVFROM, fd, buf, 0)
	}
	return unix.Read(int(fd), buf)
}

// isShort reports whether shortCall may read or write b. With the race detector it may not: the detector
// must learn that a write happens before the read of its bytes. The limit is the size of the buffer that
// vsrengine/wire passes to ReadEach.
func isShort(b []byte) bool { return len(b) > 0 && len(b) <= 64<<10 && !race.Enabled }

// shortCall calls recvfrom or sendto, which skip the kernel's layer for files. It does not tell the Go
// scheduler, because the socket never blocks and the call takes only microseconds. So it does not wake the
// runtime's monitor thread either, which preempts goroutines. The next timer does that, and engines have
// frequent timers. A client's program may have none, so package client must not make such calls.
func shortCall(trap, fd uintptr, b []byte, flags uintptr) (int, error) {
	n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), flags, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

func (s *tcpSocket) setReading(on bool) (closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading = on && !s.closed
	return s.closed
}

// Close implements net.Conn. Package net would wait for the function that readEach calls. But that
// function may be the caller, or it may hang. So while readEach runs, Close only ends the connection,
// and readEach releases it.
func (s *tcpSocket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	again := s.closed
	switch s.closed = true; {
	case again:
		return net.ErrClosed
	case !s.reading:
		return s.TCPConn.Close()
	}
	_, _ = s.CloseRead(), s.CloseWrite() // they fail if the connection has ended already
	return s.SetDeadline(time.Unix(1, 0))
}
