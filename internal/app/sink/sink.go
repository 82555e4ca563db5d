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

// ackEvery is how often a slow batch is acknowledged in part. A process that acknowledges nothing for long is replaced,
// and its successor repeats the whole batch.
const ackEvery = time.Second

// progress acknowledges a batch while it is being delivered.
type progress struct {
	batch *consuming.Batch
	sync  func() error // makes the delivered events durable; may be nil
	due   time.Time
}

func newProgress(b *consuming.Batch) *progress {
	return &progress{batch: b, due: time.Now().Add(ackEvery)}
}

// delivered notes that the events through an id have arrived. It acknowledges them if that is due, or if they end the batch.
func (p *progress) delivered(through string) error {
	if through != p.batch.Last && time.Now().Before(p.due) {
		return nil
	}
	if p.sync != nil {
		if err := p.sync(); err != nil {
			return err
		}
	}
	err := ack(p.batch, through)
	p.due = time.Now().Add(ackEvery) // only now, or a slow cluster would get an acknowledgement for each event
	return err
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
