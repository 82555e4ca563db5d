package limit

import (
	"encoding/binary"
	"errors"
	"net"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// follower stores and acknowledges what the leader sends.
type follower struct {
	conn    net.Conn
	disk    *Disk
	work    Work
	machine map[uint64][]byte
	done    chan struct{}

	mu  sync.Mutex
	log [][]byte // the batches since the last call of Cluster.Rest
}

// startFollower returns a follower and the leader's end of the connection to it.
func startFollower(conf Config, i int) (*follower, net.Conn, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	leaders, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		return nil, nil, err
	}
	own, err := l.Accept()
	if err != nil {
		return nil, nil, errors.Join(err, leaders.Close())
	}
	f := &follower{conn: own, work: conf.Work, machine: map[uint64][]byte{}, done: make(chan struct{})}
	if f.disk, err = OpenDisk(conf.Dir, i, conf.Direct); err != nil {
		return nil, nil, errors.Join(err, leaders.Close(), own.Close())
	}
	go f.run()
	return f, leaders, nil
}

// run stores and acknowledges batches until the leader closes the connection, or until a
// failure. After a failure, run closes the connection itself.
func (f *follower) run() {
	defer close(f.done)
	defer f.conn.Close()
	buf, n := make([]byte, bufferBytes), 0
	for {
		got, err := f.conn.Read(buf[n:])
		if err != nil {
			return
		}
		n += got
		if whole, seq := frames(buf[:n]); whole > 0 {
			batches := buf[:whole]
			if f.work >= Checksums && !intact(batches) || f.disk.Append(batches) != nil || f.acknowledge(seq) != nil {
				return
			}
			if f.work >= Machines {
				f.execute(batches)
			}
			if f.work >= Kept {
				if f.disk == nil {
					f.keep(batches)
				}
				buf, n = buf[whole:], n-whole // the machine keeps its commands
			} else {
				n = copy(buf, buf[whole:n])
			}
		}
		if n == len(buf) {
			buf = append(buf[:n:n], make([]byte, n+bufferBytes)...)
		}
	}
}

const bufferBytes = 1 << 20

// execute puts the commands into the follower's map.
func (f *follower) execute(batches []byte) {
	for len(batches) > 0 {
		size := binary.LittleEndian.Uint32(batches)
		for b := batches[frameHeader:size]; len(b) > 0; {
			n := 4 + binary.LittleEndian.Uint32(b)
			if key := Key(b[4:n]); f.work >= Kept {
				f.machine[key] = b[4:n:n]
			} else {
				f.machine[key] = append(f.machine[key][:0], b[4:n]...)
			}
			b = b[n:]
		}
		batches = batches[size:]
	}
}

// keep appends batches to the log in memory.
func (f *follower) keep(batches []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.log = append(f.log, batches)
}

func (f *follower) dropLog() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.log = nil
}

// intact verifies the checksums of batches.
func intact(batches []byte) bool {
	for len(batches) > 0 {
		size := binary.LittleEndian.Uint32(batches)
		if xxhash.Sum64(batches[frameHeader:size]) != binary.LittleEndian.Uint64(batches[12:]) {
			return false
		}
		batches = batches[size:]
	}
	return true
}

// frames returns the total length of the complete frames at the beginning of b, and the
// batch number of the last of them.
func frames(b []byte) (whole int, seq uint64) {
	for len(b)-whole >= frameHeader {
		size := int(binary.LittleEndian.Uint32(b[whole:]))
		if whole+size > len(b) {
			break
		}
		seq = binary.LittleEndian.Uint64(b[whole+4:])
		whole += size
	}
	return whole, seq
}

func (f *follower) acknowledge(seq uint64) error {
	var ack [8]byte
	binary.LittleEndian.PutUint64(ack[:], seq)
	_, err := f.conn.Write(ack[:])
	return err
}

func (f *follower) close() error {
	<-f.done
	return f.disk.Close()
}
