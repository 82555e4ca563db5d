//go:build unix

package plugins_test

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// crossing executes commands on the built-in machine in another process, with as little work as possible: a
// message is a list of byte strings, each after its length. So it estimates the least that a plugin costs.
// All other calls go to an empty machine in this process.
type crossing struct {
	*kv.Machine
	socket
	pid int
}

// Open reports the other process, so that the group forms its batches as it does for a plugin.
func (c *crossing) Open(ctx context.Context) (fsm.Opened, error) {
	opened, err := c.Machine.Open(ctx)
	opened.Process = &fsm.Process{PID: c.pid}
	return opened, err
}

func (c *crossing) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := c.send(len(b.Entries), func(i int) []byte { return b.Entries[i].Data }); err != nil {
		return err
	}
	return c.receive(func(i int, value []byte) { results[i].Value = value })
}

func (c *crossing) Close() error { return c.conn.Close() }

// socket is one end of a crossing's connection.
type socket struct {
	conn           io.ReadWriteCloser
	in             *bufio.Reader
	sent, received []byte // the last messages
}

func newSocket(conn io.ReadWriteCloser) socket {
	return socket{conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}
}

var le = binary.LittleEndian

func (s *socket) send(n int, item func(i int) []byte) error {
	s.sent = le.AppendUint32(s.sent[:0], 0)
	for i := range n {
		b := item(i)
		s.sent = append(le.AppendUint32(s.sent, uint32(len(b))), b...)
	}
	le.PutUint32(s.sent, uint32(len(s.sent)-4))
	_, err := s.conn.Write(s.sent)
	return err
}

func (s *socket) receive(take func(i int, item []byte)) error {
	head, err := s.in.Peek(4)
	if err != nil {
		return err
	}
	size := 4 + int(le.Uint32(head))
	s.received = slices.Grow(s.received[:0], size)[:size]
	if _, err := io.ReadFull(s.in, s.received); err != nil {
		return err
	}
	for i, b := 0, s.received[4:]; len(b) > 0; i++ {
		end := 4 + le.Uint32(b)
		take(i, b[4:end])
		b = b[end:]
	}
	return nil
}

// answerCrossings runs in the other process (see crossing). It executes batches until the connection
// closes. Like a plugin, it reads in a blocked thread.
func answerCrossings() {
	s, m := newSocket(os.NewFile(3, "crossing")), kv.New()
	var (
		index   uint64
		entries []fsm.Entry
		results []fsm.Result
	)
	add := func(_ int, data []byte) {
		index++
		entries, results = append(entries, fsm.Entry{Index: index, Data: data}), append(results, fsm.Result{})
	}
	for ; s.receive(add) == nil; entries, results = entries[:0], results[:0] {
		if len(entries) > 0 {
			if err := m.Apply(context.Background(), fsm.Batch{Entries: entries}, results); err != nil {
				panic(err)
			}
		}
		if s.send(len(results), func(i int) []byte { return results[i].Value }) != nil {
			return
		}
	}
}

func newCrossing(b *testing.B) fsm.Machine {
	syscall.ForkLock.RLock() // other processes, which start at the same time, must not inherit the sockets
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(pair[0])
		syscall.CloseOnExec(pair[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		b.Fatal(err)
	}
	here, there := os.NewFile(uintptr(pair[0]), "here"), os.NewFile(uintptr(pair[1]), "there")
	defer here.Close()
	defer there.Close()
	conn, err := net.FileConn(here)
	if err != nil {
		b.Fatal(err)
	}
	cmd := exec.Command(self(b))
	cmd.Env = append(os.Environ(), roleKey+"=crossing")
	cmd.ExtraFiles = []*os.File{there}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = conn.Close()
		_ = cmd.Wait()
	})
	return &crossing{Machine: kv.New(), socket: newSocket(conn), pid: cmd.Process.Pid}
}
