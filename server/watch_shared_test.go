package server

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"
)

func TestOnlyEqualAnswersAreShared(t *testing.T) {
	var s sharedAnswers
	var held []*[]byte
	for i := range 2 * len(s.slots) { // so some meet in a slot
		answer := fmt.Append(nil, i)
		first := s.share(answer)
		if held = append(held, first); !bytes.Equal(*first, answer) || s.share(bytes.Clone(answer)) != first {
			t.Fatalf("%s has become %s, or is not shared", answer, *first)
		}
	}
	runtime.KeepAlive(held)
}
