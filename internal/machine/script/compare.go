package script

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

// Copied returns results that share no memory with the machine.
func Copied(results []fsm.Result) []fsm.Result {
	results = slices.Clone(results)
	for i := range results {
		results[i].Value = bytes.Clone(results[i].Value)
		results[i].Out = slices.Clone(results[i].Out)
		for k, o := range results[i].Out {
			results[i].Out[k].Data = bytes.Clone(o.Data)
		}
	}
	return results
}

// Same describes the first difference that clients would see between two results. "one" and "other"
// name the two machines.
func Same(one string, a fsm.Result, other string, b fsm.Result) error {
	switch {
	case a.Err != b.Err:
		return fmt.Errorf("%s answers with error %.500q, %s with %.500q", one, a.Err, other, b.Err)
	case !bytes.Equal(a.Value, b.Value):
		return fmt.Errorf("%s answers %s, %s %s", one, Shown(a.Value), other, Shown(b.Value))
	}
	for i := range max(len(a.Out), len(b.Out)) {
		if i >= min(len(a.Out), len(b.Out)) || !isSameOutput(a.Out[i], b.Out[i]) {
			return fmt.Errorf("as output %d, %s has %s, %s %s", i+1, one, shownOutput(a.Out, i), other, shownOutput(b.Out, i))
		}
	}
	return nil
}

func isSameOutput(a, b fsm.Output) bool {
	return a.Call == b.Call && a.Topic == b.Topic && a.Err == b.Err && bytes.Equal(a.Data, b.Data)
}
