package limit

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/diarchy/diarchy/internal/base/flow/callers"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Cluster is a leader and its followers, all in this process.
type Cluster struct {
	wait      Wait
	work      Work
	disk      *Disk // nil if in memory
	followers []*follower
	peers     []net.Conn // the leader's ends of the connections to the followers
	running   sync.WaitGroup
	wake      chan struct{} // holds one signal
	agreed    chan struct{} // holds one signal, sent when the batch in flight is done
	frame     []byte        // buffer for the encoded batch

	mu   sync.Mutex
	next *batch // collects new commands
	err  error  // set when the leader has stopped

	votes   sync.Mutex
	acked   []uint64 // last batch acknowledged by each follower
	flying  *batch   // the batch in flight, or nil
	seq     uint64   // number of the latest batch
	have    int      // number of replicas that have acknowledged the batch in flight
	machine map[uint64][]byte
	log     [][]byte // the frames of all batches since the last Rest
}

// batch is a set of commands that are replicated together. The channel "done" is closed when a
// majority has the commands. It is also closed after a failure, which is then in "err".
type batch struct {
	commands [][]byte
	done     chan struct{}
	answers  []chan struct{} // one for each command; only with Answers
	err      error
}

var errClosed = errors.New("the limit program is closed")

// Config is the configuration for Start.
type Config struct {
	// Dir is the directory for the replicas' files. If it is empty, everything is in memory.
	Dir string
	// Replicas is the number of replicas, including the leader.
	Replicas int
	// Wait is how long the leader waits for further commands before it sends a batch.
	Wait Wait
	// Direct makes the files bypass the page cache, as the logs of the engines do.
	Direct bool
	// Work is what the replicas do besides storing batches.
	Work Work
}

// Wait is a way to wait for further commands. One large batch costs one sync, and two small ones cost two.
type Wait int

const (
	Once    Wait = iota // the leader lets other goroutines run once
	Eager               // it sends a batch as soon as one command waits
	Patient             // it waits for all callers of the last batch, as vsrengine does
)

// Work is what the replicas of a state machine must do besides storing batches. Each value
// includes the values before it.
type Work int

const (
	Least     Work = iota // only the leader executes the commands
	Machines              // the followers execute the commands, too
	Checksums             // each batch has a checksum, which the followers verify
	Answers               // each caller waits for its own answer, not for the end of the batch
	Kept                  // no memory is reused, because machines may keep their commands; without files, the replicas also keep their logs until Rest
)

// Start starts a leader and its followers.
func Start(conf Config) (*Cluster, error) {
	c := &Cluster{
		wait: conf.Wait, work: conf.Work, machine: map[uint64][]byte{}, wake: make(chan struct{}, 1), agreed: make(chan struct{}, 1), next: newBatch(nil),
	}
	if err := c.start(conf); err != nil {
		return nil, errors.Join(fmt.Errorf("start the limit program: %w", err), c.Close())
	}
	c.running.Go(c.run)
	return c, nil
}

func (c *Cluster) start(conf Config) (err error) {
	if c.disk, err = OpenDisk(conf.Dir, 0, conf.Direct); err != nil {
		return err
	}
	for i := 1; i < conf.Replicas; i++ {
		f, conn, err := startFollower(conf, i)
		if err != nil {
			return fmt.Errorf("follower %d: %w", i, err)
		}
		c.followers, c.peers = append(c.followers, f), append(c.peers, conn)
		c.acked = append(c.acked, 0)
	}
	for i := range c.peers {
		c.running.Go(func() { c.readAcks(i) })
	}
	return nil
}

// Close stops the leader and the followers. Waiting commands may or may not have been
// replicated.
func (c *Cluster) Close() error {
	c.end(errClosed)
	c.running.Wait()
	errs := []error{c.disk.Close()}
	for _, f := range c.followers {
		errs = append(errs, f.close())
	}
	return errors.Join(errs...)
}

// end stops the leader. All waiting and later commands fail with err.
func (c *Cluster) end(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.mu.Unlock()
	for _, p := range c.peers {
		_ = p.Close() // the leader has stopped already, so this error does not matter
	}
	c.vote(0, err)
	notify.Poke(c.wake)
}

func newBatch(commands [][]byte) *batch {
	return &batch{commands: commands[:0], done: make(chan struct{})}
}

// Apply replicates a command. The caller must not change data afterwards.
func (c *Cluster) Apply(data []byte) error {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return c.err
	}
	b := c.next
	b.commands = append(b.commands, data)
	first := len(b.commands) == 1
	var answer chan struct{}
	if c.work >= Answers {
		answer = answers.Get().(chan struct{})
		b.answers = append(b.answers, answer)
	}
	c.mu.Unlock()
	if first {
		notify.Poke(c.wake)
	}
	if answer == nil {
		<-b.done
	} else {
		<-answer
		answers.Put(answer)
	}
	return b.err
}

var answers = sync.Pool{New: func() any { return make(chan struct{}, 1) }}

// end wakes all callers of Apply that wait for this batch.
func (b *batch) end() {
	close(b.done)
	for _, a := range b.answers {
		a <- struct{}{}
	}
}

// run sends one batch after the other.
func (c *Cluster) run() {
	var spare [][]byte
	for range c.wake {
		if c.wait != Eager {
			runtime.Gosched()
		}
		if c.wait == Patient {
			callers.Await(len(spare), c.waiting)
		}
		c.mu.Lock()
		b, ended := c.next, c.err
		c.next = newBatch(spare)
		c.mu.Unlock()
		if ended != nil {
			b.err = ended
			b.end()
			return
		}
		if err := c.replicate(b); err != nil {
			c.end(err)
		}
		clear(b.commands)
		spare = b.commands
	}
}

func (c *Cluster) waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.next.commands)
}

// replicate replicates a batch. It returns when a majority has the commands and the
// commands are in the leader's map.
func (c *Cluster) replicate(b *batch) error {
	c.votes.Lock()
	c.seq++
	c.flying, c.have = b, 0
	seq := c.seq
	c.votes.Unlock()
	if c.work >= Kept {
		if c.disk == nil {
			c.log = append(c.log, c.frame)
		}
		c.frame = nil
	}
	c.encode(b.commands)
	for _, p := range c.peers {
		if _, err := p.Write(c.frame); err != nil {
			return err
		}
	}
	if err := c.disk.Append(c.frame); err != nil {
		return err
	}
	c.vote(seq, nil)
	<-c.agreed
	return b.err
}

// vote records that one more replica has all batches up to number seq. If err is not nil,
// the batch in flight fails.
func (c *Cluster) vote(seq uint64, err error) {
	c.votes.Lock()
	defer c.votes.Unlock()
	b := c.flying
	if b == nil || seq < c.seq && err == nil {
		return
	}
	c.have++
	if err == nil && c.have < (len(c.peers)+1)/2+1 {
		return
	}
	if err == nil {
		for _, data := range b.commands {
			c.machine[Key(data)] = data
		}
	}
	c.flying, b.err = nil, err
	b.end()
	notify.Poke(c.agreed)
}

func (c *Cluster) readAcks(i int) {
	var ack [8]byte
	for {
		if _, err := io.ReadFull(c.peers[i], ack[:]); err != nil {
			c.end(err)
			return
		}
		seq := binary.LittleEndian.Uint64(ack[:])
		c.vote(seq, nil)
		c.votes.Lock()
		c.acked[i] = seq
		c.votes.Unlock()
	}
}

// Rest is called between two measurements. It waits until all followers have acknowledged all
// batches, and then drops the logs in memory.
func (c *Cluster) Rest() error {
	for limit := time.Now().Add(restMax); !c.level(); time.Sleep(time.Millisecond) {
		if time.Now().After(limit) {
			return fmt.Errorf("a follower of the limit program is behind after %s", restMax)
		}
	}
	c.log = nil
	for _, f := range c.followers {
		f.dropLog()
	}
	return nil
}

const restMax = 30 * time.Second

func (c *Cluster) level() bool {
	c.votes.Lock()
	defer c.votes.Unlock()
	return c.flying == nil && !slices.ContainsFunc(c.acked, func(seq uint64) bool { return seq < c.seq })
}

// encode writes a batch into the frame: its length, its number and its checksum, then each
// command's length and bytes.
func (c *Cluster) encode(commands [][]byte) {
	size := frameHeader
	for _, data := range commands {
		size += 4 + len(data)
	}
	f := append(slices.Grow(c.frame[:0], size), make([]byte, frameHeader)...)
	for _, data := range commands {
		f = binary.LittleEndian.AppendUint32(f, uint32(len(data)))
		f = append(f, data...)
	}
	binary.LittleEndian.PutUint32(f, uint32(len(f)))
	binary.LittleEndian.PutUint64(f[4:], c.seq)
	if c.work >= Checksums {
		binary.LittleEndian.PutUint64(f[12:], xxhash.Sum64(f[frameHeader:]))
	}
	c.frame = f
}

const frameHeader = 20

// Key returns the key under which a state machine stores a command.
func Key(data []byte) uint64 {
	if len(data) < 8 {
		return 0
	}
	return binary.LittleEndian.Uint64(data)
}

// Held returns the number of keys in the leader's map.
func (c *Cluster) Held() int {
	c.votes.Lock()
	defer c.votes.Unlock()
	return len(c.machine)
}
