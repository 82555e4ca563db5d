package dev

import (
	"bytes"
	"context"

	"github.com/diarchy/diarchy/fsm"
)

// If a command contains LoudWord, a Loud machine answers with loudBytes bytes. That is more
// than any group allows.
const (
	LoudWord  = "answer-far-too-much"
	loudBytes = 8 << 20
)

// Loud returns a state machine whose answers to commands with LoudWord are too large.
func Loud(m fsm.Machine) fsm.Machine { return &loud{m} }

type loud struct{ fsm.Machine }

func (l *loud) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	err := l.Machine.Apply(ctx, b, results)
	for i, e := range b.Entries {
		if bytes.Contains(e.Data, []byte(LoudWord)) {
			results[i].Value = make([]byte, loudBytes)
		}
	}
	return err
}
