package replay_test

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A diary's state is a hash of all that it was ever given, and its answer to everything. So two diaries
// are equal only if they got the same commands, ticks and notices, with the same numbers, times and callers.
//
// The command "remind" sets a deadline. "wait" is answered by the next "wake". Version 1 dies on "poison",
// and breaks its invariant on "break". Version 2 has neither fault, and hashes "odd" differently.
type diary struct {
	fsm.Base
	version string
	limit   int
	mu      sync.Mutex
	s       diaryState
}

type diaryState struct {
	Hash, Waiting uint64
	Due           int64
	Broken        bool
}

func version(v string) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) { return &diary{version: v}, nil }
}

func (d *diary) SetLimits(commandBytes, _ int) { d.limit = commandBytes }

func (d *diary) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Name: "diary", Version: d.version, Capabilities: fsm.Capabilities{Ticks: true, Callers: true, QueriesIgnoreTime: true},
		Size: func() int64 { return 0 },
		Invariant: func(context.Context, fsm.Step) error {
			if d.s.Broken {
				return errors.New("it is broken")
			}
			return nil
		},
	}, nil
}

func (d *diary) note(what ...any) {
	h := fnv.New64a()
	fmt.Fprint(h, d.s.Hash, d.limit, what)
	d.s.Hash = h.Sum64()
}

func (d *diary) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(b.Entries) == 0 {
		if d.note(b.Time, b.Notices); b.Time >= d.s.Due {
			d.s.Due = 0
		}
	}
	for i, e := range b.Entries {
		d.note(e)
		switch command, old := string(e.Data), d.version == "1"; {
		case command == "remind":
			d.s.Due = e.Time + int64(time.Second)
		case command == "wait":
			d.s.Waiting, results[i].Err = e.Index, fsm.Later
		case command == "wake":
			results[i].Out = []fsm.Output{fsm.Answer(d.s.Waiting, nil, "")}
		case command == "poison" && old:
			return errors.New("poisoned")
		case command == "break":
			d.s.Broken = old
		case command == "odd":
			d.note(d.version)
		}
		results[i].Value = fmt.Append(nil, d.s.Hash)
	}
	results[len(results)-1].Due = d.s.Due
	return nil
}

func (d *diary) Query(context.Context, fsm.Query) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Append(nil, d.s.Hash), nil
}

func (d *diary) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(d.s) }

func (d *diary) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.s, err = fsm.RestoreJSON[diaryState](r)
	return err
}
