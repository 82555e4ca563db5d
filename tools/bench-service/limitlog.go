package main

import (
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// limitLog does only the work that every durable log must do, so it shows the limit of this computer.
// It writes and syncs the commands to a file, while two follower processes write and sync them to
// files of their own. A command is done when this process and one follower have synced it. All
// commands that wait share one write.
type limitLog struct {
	waiting
	disk      *limit.Disk
	followers []net.Conn
	acked     chan uint64 // a follower has this many bytes on its disk
}

// putBytes is about the size of a command in a log.
const putBytes = 320

func newLimitLog(dir string, followers []string) (l *limitLog, err error) {
	l = &limitLog{waiting: waiting{wake: make(chan struct{}, 1)}, acked: make(chan uint64)}
	if l.disk, err = limit.OpenDisk(dir, 0, false); err != nil {
		return nil, err
	}
	for _, addr := range followers {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			return nil, err
		}
		l.followers = append(l.followers, c)
		go l.readAcks(c)
	}
	go l.run()
	return l, nil
}

func (l *limitLog) readAcks(c net.Conn) {
	var b [8]byte
	for {
		if _, err := io.ReadFull(c, b[:]); err != nil {
			return
		}
		l.acked <- binary.LittleEndian.Uint64(b[:])
	}
}

func (l *limitLog) run() {
	b := make([]byte, 1<<20)
	sent, acked := uint64(0), uint64(0)
	for {
		select {
		case n := <-l.acked:
			acked = max(acked, n)
			continue
		case <-l.wake:
		}
		commands, then := l.take()
		if len(then) == 0 {
			continue
		}
		n := commands * putBytes
		for _, c := range l.followers {
			if _, err := c.Write(b[:n]); err != nil {
				return
			}
		}
		if l.disk.Append(b[:n]) != nil {
			return
		}
		for sent += uint64(n); acked < sent; {
			acked = max(acked, <-l.acked)
		}
		for _, f := range then {
			f()
		}
	}
}

// serveLimitFollower writes and syncs what it receives. After each sync, it sends the number of bytes
// that it has received since the start of the connection. It runs until its process is killed.
func serveLimitFollower(addr, dir string) error {
	disk, err := limit.OpenDisk(dir, 0, false)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		if err := follow(c, disk); !errors.Is(err, io.EOF) {
			return err
		}
	}
}

func follow(c net.Conn, disk *limit.Disk) error {
	defer c.Close()
	b := make([]byte, 1<<20)
	for total := uint64(0); ; {
		n, err := c.Read(b)
		if err != nil {
			return err
		}
		if err := disk.Append(b[:n]); err != nil {
			return err
		}
		total += uint64(n)
		if _, err := c.Write(binary.LittleEndian.AppendUint64(nil, total)); err != nil {
			return err
		}
	}
}
