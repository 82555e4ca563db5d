// Package sink has the destinations of 'diarchy consumer run': lines of JSON, and a webhook. Each takes a batch, and
// acknowledges what it has delivered. No node uses them. Read sink.go first.
package sink

import (
	"context"
	"encoding/json"
	"time"
	"unicode/utf8"

	"github.com/diarchy/diarchy/internal/protocol/consuming"
)

// A message has the names that Standard Webhooks recommends.
type message struct {
	ID         string          `json:"id"`
	Type       string          `json:"type"`
	TypeBase64 []byte          `json:"type_base64,omitempty"`
	Timestamp  time.Time       `json:"timestamp"`
	Data       json.RawMessage `json:"data,omitempty"`
	DataBase64 []byte          `json:"data_base64,omitempty"`
	Oversized  bool            `json:"oversized,omitempty"`
}

// encode returns JSON without a line break.
func encode(e consuming.Event) []byte {
	m := message{ID: e.ID, Type: e.Topic, Timestamp: e.Time.UTC(), Oversized: e.Oversized}
	if !utf8.ValidString(e.Topic) {
		m.TypeBase64 = []byte(e.Topic)
	}
	if utf8.Valid(e.Data) {
		m.Data = e.Data
		if b, err := json.Marshal(m); err == nil {
			return b
		}
	}
	m.Data, m.DataBase64 = nil, e.Data
	b, _ := json.Marshal(m) // only Data can fail
	return b
}

// ackGrace lets a process that is told to stop acknowledge what it has delivered.
const ackGrace = 3 * time.Second

func ack(b *consuming.Batch, through string) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(b.Context()))
	defer cancel()
	defer context.AfterFunc(b.Context(), func() { time.AfterFunc(ackGrace, cancel) })()
	if err := b.AckThrough(ctx, through); ctx.Err() == nil {
		return err
	}
	return nil // the turn has ended, and the loop knows why
}
