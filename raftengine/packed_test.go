package raftengine

import (
	"bytes"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

func TestWhichGroupsArePacked(t *testing.T) {
	const old, now = level.RaftPacked - 1, level.RaftPacked
	for _, c := range []struct {
		original   int
		key, value string
		want       numbering
	}{
		{0, "", "", 1}, {old, "", "", 1}, {now, "", "", packMax},
		{old, "packed", "true", packMax}, {now, "packed", "false", 1},
		{now, "stock", "true", 1}, {now, "stock", "false", packMax},
	} {
		conf := engine.Config{Dir: "any", Level: level.Max, CreatedLevel: level.Max, OriginalLevel: c.original} // as after a switch
		if c.key != "" {
			conf.Options = map[string]string{c.key: c.value}
		}
		if s, err := settingsOf(&conf); err != nil || s.numbering != c.want {
			t.Errorf("%+v: got %d, %v", c, s.numbering, err)
		}
	}
}

// Positions rise with the index, and each position maps back to its entry.
func TestNumbering(t *testing.T) {
	for _, n := range []numbering{1, packMax} {
		if n.through(0) != 0 || n.index(0) != 0 {
			t.Errorf("%d: position 0 is index %d, index 0 position %d", n, n.index(0), n.through(0))
		}
		last := engine.Position(0)
		for index := uint64(1); index < 5; index++ {
			for i := range int(n) {
				at := n.at(index, i)
				if at != last+1 || n.index(at) != index {
					t.Fatalf("%d: command %d of entry %d is at %d after %d, which is of entry %d", n, i, index, at, last, n.index(at))
				}
				last = at
			}
			if n.through(index) != last {
				t.Errorf("%d: entry %d ends at %d, not %d", n, index, n.through(index), last)
			}
		}
	}
}

// Commands that share a log entry come out unchanged and in order. Each proposer is
// told its command's position.
func TestPackedCommandsAreUnchanged_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.SampledFrom([]numbering{1, packMax}).Draw(t, "numbering")
		var batch []engine.Proposal
		for i, size := range rapid.SliceOfN(rapid.SampledFrom([]int{0, 1, 200, packBytes - 5, packBytes, 2 * packBytes}), 1, 600).Draw(t, "sizes") {
			p := engine.Proposal{Kind: engine.KindCommand, Ref: uint64(i), Data: bytes.Repeat([]byte{byte(i)}, size)}
			if i%7 == 0 {
				p.Kind = engine.KindControl
			}
			batch = append(batch, p)
		}
		p := newPending(n)
		logs := p.add(batch, nil)
		n.fill(batch, logs)
		var stored []*raft.Log
		var out []engine.Entry
		for i := range logs {
			logs[i].Index, logs[i].Term = uint64(i+5), 2
			stored = append(stored, &logs[i])
			var err error
			if out, _, err = n.entries(&logs[i], out); err != nil {
				t.Fatal(err)
			}
		}
		p.dispatch(stored)
		told := p.applied(stored, errWasLost, nil)
		if len(out) != len(batch) || len(told) != len(batch) {
			t.Fatalf("%d proposals, %d entries, %d outcomes", len(batch), len(out), len(told))
		}
		for i, e := range out {
			if e.Kind != batch[i].Kind || !bytes.Equal(e.Data, batch[i].Data) || e.Position != told[i].Position || told[i].Ref != batch[i].Ref || told[i].bytes != len(e.Data) {
				t.Fatalf("proposal %d of %d bytes came out as %d bytes at %d; its outcome: %+v", i, len(batch[i].Data), len(e.Data), e.Position, told[i])
			}
		}
	})
}

// A replica that cannot read its log stops, because it must not skip commands.
func TestPackedEntryThatCannotBeRead(t *testing.T) {
	good := pack([]engine.Proposal{{Data: []byte("one")}, {Data: []byte("two")}})
	for what, x := range map[string]struct {
		n    numbering
		data []byte
	}{
		"opened without the option": {1, good},
		"cut short":                 {packMax, good[:len(good)-1]},
		"an endless number":         {packMax, bytes.Repeat([]byte{0xff}, 20)},
	} {
		l := &raft.Log{Index: 3, Data: x.data, Extensions: []byte{extPacked}}
		if _, _, err := x.n.entries(l, nil); !errors.Is(err, errPacked) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	f.Add(pack([]engine.Proposal{{Data: []byte("one")}, {Data: nil, Kind: engine.KindControl}}))
	f.Fuzz(func(t *testing.T, data []byte) {
		entries, _ := numbering(packMax).unpack(&raft.Log{Index: 1, Data: data}, nil)
		held := 0
		for _, e := range entries {
			held += len(e.Data)
		}
		if held > len(data) {
			t.Errorf("%d bytes out of %d", held, len(data))
		}
	})
}

func TestPackedEntryEndsAtItsLimits(t *testing.T) {
	batch := []engine.Proposal{{Data: make([]byte, packBytes/2)}, {Data: []byte("small")}, {Data: make([]byte, packBytes/2)}}
	if got := numbering(packMax).fit(batch); got != 2 {
		t.Errorf("%d commands fit", got)
	}
	got, err := numbering(packMax).unpack(&raft.Log{Index: 1, Data: pack(batch[:2])}, nil)
	if err != nil || len(got) != 2 || string(got[1].Data) != "small" {
		t.Errorf("%d commands, error %v", len(got), err)
	}
}
