package fsmtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/crowd"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A rig holds the machines and the commands of one check.
type rig struct {
	ctx      context.Context
	factory  fsm.Factory
	o        Options
	subjects []*subject
	given    atomic.Uint64 // number of the last command that any machine has received
	disk     string        // contains a directory for each machine
	dirs     int
	noCrowd  bool // see callersWithoutNotices
}

// Each purpose has its own stream of random numbers.
const (
	streamCommands = iota + 1
	streamTimes
	streamBatches
	streamQueries
	streamBytes
)

func (r *rig) random(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(r.o.Seed, stream)) }

// start makes and opens a machine.
func (r *rig) start() (*subject, error) {
	r.dirs++
	return r.startIn(filepath.Join(r.disk, strconv.Itoa(r.dirs)))
}

// startIn makes a machine whose own directory is dir. An earlier machine may have used
// dir.
func (r *rig) startIn(dir string) (*subject, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, noVerdict(err)
	}
	s := &subject{rig: r, time: firstTime}
	err := script.Guarded("the factory", func() (err error) {
		s.m, err = r.factory(r.ctx)
		return err
	})
	if err == nil && s.m == nil {
		err = errors.New("the factory returned neither a machine nor an error")
	}
	if err != nil {
		return nil, err
	}
	r.subjects = append(r.subjects, s)
	err = s.call("Open", func(ctx context.Context) (err error) {
		s.opened, err = s.m.Open(fsm.WithDir(ctx, dir))
		return err
	})
	if !r.noCrowd {
		s.crowd = crowd.New(s.opened.Capabilities, r.o.Seed)
	}
	return s, err
}

func (r *rig) startMany(n int) ([]*subject, error) {
	var all []*subject
	for range n {
		s, err := r.start()
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

// startPair makes two machines and lets both execute the same entries.
func (r *rig) startPair(entries []fsm.Entry) (a, b *subject, err error) {
	two, err := r.startMany(2)
	if err != nil {
		return nil, nil, err
	}
	for _, s := range two {
		if _, err := s.applyAll(r.split(entries, usualBatch)); err != nil {
			return nil, nil, err
		}
	}
	return two[0], two[1], nil
}

// askForExamples gets commands and queries from a machine if the options have none.
func (r *rig) askForExamples() error {
	commands := r.o.Command == nil && r.o.Commands > 0
	queries := r.o.Query == nil && len(r.o.Queries) == 0
	if !commands && !queries {
		return nil
	}
	s, err := r.start()
	if err == nil && commands {
		r.o.Command, err = r.oneOf(s.opened.Commands)
	}
	if err == nil && queries {
		r.o.Query, err = r.oneOf(s.opened.Queries)
	}
	return err
}

// oneOf returns a function that picks one of a machine's examples at random. It returns nil if the
// machine has no examples.
func (r *rig) oneOf(examples fsm.Examples) (func(*rand.Rand) []byte, error) {
	if examples == nil {
		return nil, nil
	}
	const pool = 500
	var all [][]byte
	err := script.Guarded("it", func() (err error) {
		all, err = examples(r.ctx, r.o.Seed, pool)
		return err
	})
	if err == nil && len(all) != pool {
		err = fmt.Errorf("%d requested, %d returned", pool, len(all))
	}
	if err != nil {
		return nil, fmt.Errorf("the machine's examples: %w", err)
	}
	return func(random *rand.Rand) []byte { return all[random.IntN(pool)] }, nil
}

func (r *rig) closeAll() error {
	var first error
	for _, s := range r.subjects {
		if err := s.close(); err != nil && first == nil {
			first = err
		}
	}
	return first
}

// commands returns the commands in Options.Corpus and n random commands.
func (r *rig) commands(stream uint64, n int) [][]byte {
	random := r.random(stream)
	all := append([][]byte(nil), r.o.Corpus...)
	for range n {
		if r.o.Command != nil {
			all = append(all, r.o.Command(random))
		} else {
			all = append(all, RandomBytes(random, 64))
		}
	}
	return all
}

const (
	firstTime = script.FirstTime
	second    = int64(1_000_000_000)
)

// entries turns each command into an entry. The numbers and times continue after the machine's
// last command. Some entries have the same time.
func (r *rig) entries(after *subject, commands [][]byte) []fsm.Entry {
	random := r.random(streamTimes<<32 + after.index)
	index, time := after.index, after.time
	all := make([]fsm.Entry, len(commands))
	for i, c := range commands {
		if random.IntN(4) > 0 {
			time += random.Int64N(second)
		}
		index++
		all[i] = fsm.Entry{Index: index, Time: time, Data: c}
	}
	return all
}

// load returns the workload of most checks: Options.Corpus and Options.Commands random commands, as
// entries for a new machine.
func (r *rig) load() []fsm.Entry {
	return r.entries(&subject{time: firstTime}, r.commands(streamCommands, r.o.Commands))
}

// split splits entries into batches of random sizes, up to the given size.
func (r *rig) split(entries []fsm.Entry, most int) [][]fsm.Entry {
	random := r.random(streamBatches)
	var batches [][]fsm.Entry
	for len(entries) > 0 {
		n := min(len(entries), 1+random.IntN(most))
		batches = append(batches, entries[:n])
		entries = entries[n:]
	}
	return batches
}

const usualBatch = 32

// queries returns the queries that the checks ask. Machines with equal states must give
// equal answers.
func (r *rig) queries() [][]byte {
	random := r.random(streamQueries)
	all := append([][]byte(nil), r.o.Queries...)
	const drawn = 8
	for range drawn {
		if r.o.Query != nil {
			all = append(all, r.o.Query(random))
		} else if len(r.o.Queries) == 0 {
			all = append(all, RandomBytes(random, 32))
		}
	}
	return all
}

// RandomBytes returns random bytes. Their number is random too, up to the given maximum.
func RandomBytes(random *rand.Rand, most int) []byte {
	b := make([]byte, random.IntN(most+1))
	for i := range b {
		b[i] = byte(random.Uint32())
	}
	return b
}

// Mutated returns a command with bytes changed, cut off or repeated.
func Mutated(random *rand.Rand, b []byte) []byte {
	b = bytes.Clone(b)
	if len(b) == 0 {
		return RandomBytes(random, 8)
	}
	switch random.IntN(4) {
	case 0:
		return b[:random.IntN(len(b))]
	case 1:
		return append(b, b[random.IntN(len(b)):]...)
	default:
		for range 1 + random.IntN(3) {
			b[random.IntN(len(b))] ^= byte(1 << random.IntN(8))
		}
		return b
	}
}
