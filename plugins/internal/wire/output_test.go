package wire

import (
	"bytes"
	"context"
	"net"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// scripted returns the result whose place is the command's Index; for a tick the first.
type scripted struct {
	fsm.Base
	results []fsm.Result
}

func (m scripted) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	results[0] = m.results[0]
	for i, e := range b.Entries {
		results[i] = m.results[e.Index]
	}
	return nil
}

func sameOutput(a, b fsm.Output) bool {
	return a.Call == b.Call && a.Topic == b.Topic && bytes.Equal(a.Data, b.Data) && a.Err == b.Err
}

func outputOf(o *fsmpb.Output) fsm.Output {
	return fsm.Output{Call: o.Call, Topic: string(o.Topic), Data: o.Data, Err: string(o.Err)}
}

func TestOutputsOfAnyNumberAndLengthArrive(t *testing.T) {
	long := bytes.Repeat([]byte("0123456"), fsmpb.ResultBytesMax/6)
	want := make([]fsm.Result, 70) // the plugin executes them in several calls
	for i := range uint64(100_000) {
		want[0].Out = append(want[0].Out, fsm.Answer(i+1, []byte("the timer has fired, and says so at some length"), "\xff"))
	}
	want[1].Out = []fsm.Output{{}, fsm.Event("\xff", long), fsm.Answer(1, []byte("v"), string(long)), fsm.Event("", megabyte)}
	want[2] = fsm.Result{Value: long, Out: []fsm.Output{fsm.Event("beside a result that is too large", nil)}}
	want[69].Out = []fsm.Output{fsm.Event(strings.Repeat("t", 2*fsmpb.ResultBytesMax), nil)}

	ours, theirs := net.Pipe()
	defer ours.Close()
	s := &Server{machine: scripted{results: slices.Clone(want)}}
	go func() { _ = s.serve(t.Context(), newLane(theirs, fsmpb.RequestBytesMax)) }()
	c := &Client{apply: newLane(ours, fsmpb.ReplyBytesMax), end: func() {}, explain: func(err error) error { return err }}
	want[69].Out = []fsm.Output{fsm.Event(strings.Repeat("t", fsm.TopicBytesMax), nil)}

	b := fsm.Batch{Entries: make([]fsm.Entry, len(want))}
	for i := range b.Entries {
		b.Entries[i].Index = uint64(i)
	}
	got, compared := make([]fsm.Result, len(want)), 0
	first := make([][]fsm.Output, len(want))
	early := func(n int, out []fsm.Output) {
		if first[n] = append(first[n], out...); n != compared {
			t.Errorf("outputs of result %d come when %d results are delivered", n, compared)
		}
	}
	compare := func(n int) error {
		for ; compared < n; compared++ {
			if !slices.EqualFunc(append(first[compared], got[compared].Out...), want[compared].Out, sameOutput) {
				t.Errorf("the %d outputs of result %d are not the %d that were sent", len(got[compared].Out), compared, len(want[compared].Out))
			}
		}
		return nil
	}
	if err := c.ApplyInPortions(context.Background(), b, got, compare, early); err != nil || compared == 0 {
		t.Fatalf("%d results were delivered early, %v", compared, err)
	}
	_ = compare(len(want))

	got[0].Out = want[1].Out // of an earlier batch
	if err := c.Apply(context.Background(), fsm.Batch{}, got[:1]); err != nil || !slices.EqualFunc(got[0].Out, want[0].Out, sameOutput) {
		t.Errorf("a tick has %d outputs, %v", len(got[0].Out), err)
	}
}

func TestMisplacedOutputsAreRejected(t *testing.T) {
	for words, o := range map[string]*fsmpb.Output{
		"the batch has 2 results": {Result: 2},
		"in a later message":      {Result: 0},
		"continues another":       {Result: 1, Continues: true},
	} {
		b, _ := proto.Marshal(&fsmpb.ApplyReply{Outputs: []*fsmpb.Output{o}})
		in := resultsIn{results: make([]fsm.Result, 2), filled: 1}
		if err := in.fill(parts(b)); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%v: %v, want %q", o, err, words)
		}
	}
}

func TestOutputsOfOneResultAreNotHeldAtOnce(t *testing.T) {
	flood := slices.Repeat([]fsm.Output{fsm.Event("", megabyte[:1<<18])}, fsmpb.OutputsBytesMax>>18+1)
	ours, theirs := net.Pipe()
	defer ours.Close()
	s := &Server{machine: scripted{results: []fsm.Result{{Value: []byte("before")}, {Out: flood}}}}
	go func() { _ = s.serve(t.Context(), newLane(theirs, fsmpb.RequestBytesMax)) }()
	c := &Client{apply: newLane(ours, fsmpb.ReplyBytesMax), end: func() {}, explain: func(err error) error { return err }}
	results, delivered, outputs := make([]fsm.Result, 2), 0, 0
	take := func(n int, out []fsm.Output) {
		if outputs += len(out); n != 1 || delivered != 1 || len(out)<<18 > portion.HeldBytes+fsmpb.ChunkBytes {
			t.Fatalf("%d outputs of result %d at once, after %d results", len(out), n, delivered)
		}
	}
	b := fsm.Batch{Entries: []fsm.Entry{{Index: 0}, {Index: 1}}}
	if err := c.ApplyInPortions(t.Context(), b, results, func(n int) error { delivered = n; return nil }, take); err != nil {
		t.Fatal(err)
	}
	if take(1, results[1].Out); outputs != len(flood) {
		t.Errorf("%d of %d outputs have arrived", outputs, len(flood))
	}
}

func TestOutputsThatMustBeHeldAreLimited(t *testing.T) {
	in := resultsIn{results: make([]fsm.Result, 2)}
	for result := range uint32(2) {
		b, _ := proto.Marshal(&fsmpb.Output{Result: result, Data: make([]byte, 1<<20-portion.OutputSize(&fsm.Output{}))})
		for range fsmpb.OutputsBytesMax >> 20 {
			if err := in.addOutput(b, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	empty, _ := proto.Marshal(&fsmpb.Output{Result: 1})
	if err := in.addOutput(empty, 0); err == nil || !strings.Contains(err.Error(), "256 MiB") {
		t.Errorf("past the limit: %v", err)
	}
	if in.keepsAll = true; in.addOutput(empty, 0) != nil {
		t.Error("a caller that wants all outputs does not get them")
	}
}

func TestUnknownKindOfNoticeStaysUnknown(t *testing.T) {
	b, _ := proto.Marshal(&fsmpb.Notice{Kind: 256 + fsmpb.Notice_ALL_CALLERS_ENDED})
	if n, err := decodeNotice(b); err != nil || n.EndsCaller(1) {
		t.Errorf("%+v, %v", n, err)
	}
}

// FuzzOutputs decodes two messages of one batch, and compares the outputs with what generated code reads.
func FuzzOutputs(f *testing.F) {
	first, _ := proto.Marshal(&fsmpb.ApplyReply{Results: []*fsmpb.Result{{}}, Outputs: []*fsmpb.Output{{Topic: []byte("t")}, {Result: 1, Call: 7, Data: []byte("a")}}})
	second, _ := proto.Marshal(&fsmpb.ApplyReply{Outputs: []*fsmpb.Output{{Result: 1, Continues: true, Data: []byte("b"), Err: []byte("e")}}})
	f.Add(first, second)
	f.Add(second, first)
	f.Add(first, first)
	f.Fuzz(func(t *testing.T, first, second []byte) {
		in := resultsIn{results: make([]fsm.Result, 4)}
		var want [4][]fsm.Output
		for _, b := range [][]byte{first, second} {
			var reply fsmpb.ApplyReply
			if in.fill(parts(b)) != nil || proto.Unmarshal(b, &reply) != nil {
				return
			}
			for _, o := range reply.Outputs {
				if out := want[o.Result]; o.Continues {
					out[len(out)-1].Data = append(out[len(out)-1].Data, o.Data...)
					out[len(out)-1].Err += string(o.Err)
				} else {
					want[o.Result] = append(out, outputOf(o))
				}
			}
		}
		for i, r := range in.results {
			if !slices.EqualFunc(r.Out, want[i], sameOutput) {
				t.Fatalf("result %d has %v, generated code reads %v", i, r.Out, want[i])
			}
		}
	})
}
