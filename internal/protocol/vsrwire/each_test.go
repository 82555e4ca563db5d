package vsrwire

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func TestEachReadsAllFrames(t *testing.T) {
	var frames []byte
	want := []vsr.View{1, 2, 3}
	for _, view := range want {
		frames = append(frames, frame(t, Item{Group: groupA, Message: &vsr.Message{Kind: vsr.Commit, View: view}})...)
	}
	var got []vsr.View
	r := NewReader(bytes.NewReader(frames), Limits{Control: 1 << 20, Bodies: 1 << 20})
	err := r.Each(nil, seeds, func(items []Item) { got = append(got, items[0].Message.View) })
	if !slices.Equal(got, want) || err != io.EOF {
		t.Errorf("got the views %v and %v; want %v and the end", got, err, want)
	}
}
