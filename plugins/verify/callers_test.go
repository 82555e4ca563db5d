package verify_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/plugins/verify"
	"github.com/diarchy/diarchy/raftengine/raftfsm"
)

type (
	slot struct {
		Name string
		At   time.Time
	}
	booking struct {
		Name, At string
		Guests   *int
	}
	receipt struct {
		Number int
		Err    error
	}
	hotel struct {
		Booked []slot
		Guests int
		Timers fsm.Timers[int]
	}
)

const book = typed.Command[booking, receipt]("book")

// hotelFaults has, for each fault that the hotel's own examples hide, the check that finds it and a part of the detail.
var hotelFaults = map[string]struct{ check, detail string }{
	"cuts":      {"unusual-values", "restor"},
	"parses":    {"unusual-values", "taken"},
	"null":      {"unusual-values", "nil pointer"},
	"overflows": {"unusual-values", "fewer than none"},
	"counts":    {"rejections", `is rejected with "taken", but it has changed the state`},
	"drops":     {"dropped-errors", "(*verify_test.receipt).Err"},
	"ported":    {"dropped-errors", "Options.EncodeResult"},
	"none":      {},
}

func init() {
	for fault := range hotelFaults {
		roles["hotel-"+fault] = newHotel(fault)
	}
	roles["hotel-means-it"] = newHotel("means-it")
}

func (h *hotel) book(fault string, b booking) (receipt, error) {
	at, err := time.Parse(time.RFC3339, b.At)
	if err != nil || b.Guests == nil && fault != "null" || *b.Guests < 0 || *b.Guests > 9 && fault != "overflows" {
		return receipt{}, errors.New("invalid")
	}
	if fault != "parses" {
		at = at.UTC()
	}
	s := slot{b.Name[:min(len(b.Name), 12)], at}
	if slices.Contains(h.Booked, s) {
		switch fault {
		case "counts", "means-it":
			h.Guests++
		case "drops":
			return receipt{Err: errors.New("taken")}, nil
		}
		return receipt{}, errors.New("taken")
	}
	h.Booked, h.Guests = append(h.Booked, s), h.Guests+*b.Guests
	h.Timers.Set("due at once", 1, 0)
	return receipt{Number: len(h.Booked)}, nil
}

func newHotel(fault string) fsm.Machine {
	config := typed.Config[hotel]{
		Name: "hotel", RejectionsChangeState: fault == "means-it",
		Commands: fsm.Draw(func(r *rand.Rand) []byte {
			return book.MustEncode(booking{fmt.Sprint(r.Uint64()), "2030-01-05T09:00:00Z", new(2)})
		}),
		Invariant: func(h *hotel, _ fsm.Step) error {
			if h.Guests < 0 {
				return errors.New("fewer than none")
			}
			return nil
		},
	}
	m := typed.New(config, typed.OnTimer(func(*hotel, *typed.Context, fsm.Timer[int]) {}),
		typed.OnCommand(book, func(h *hotel, _ *typed.Context, b booking) (receipt, error) { return h.book(fault, b) }))
	switch fault {
	case "cuts":
		return lossy{m}
	case "ported":
		m, _ := raftfsm.New(new(ported), raftfsm.Options{Commands: config.Commands})
		return m
	}
	return m
}

// lossy saves its state with json.Marshal.
type lossy struct{ *typed.Machine[hotel] }

func (m lossy) Snapshot(context.Context) (fsm.Snapshot, error) {
	var text json.RawMessage
	m.ViewState(func(state any) { text, _ = json.Marshal(state) })
	return fsm.SnapshotJSON(text)
}

// ported rejects a repeated command in a private field.
type ported struct{ last string }

func (p *ported) Apply(l *raft.Log) any {
	var response struct{ err error }
	if p.last == string(l.Data) {
		response.err = errors.New("taken")
	}
	p.last = string(l.Data)
	return &response
}

func (*ported) Snapshot() (raft.FSMSnapshot, error) { return nil, fsm.ErrUnsupported }
func (*ported) Restore(io.ReadCloser) error         { return fsm.ErrUnsupported }

func TestFaultsThatExamplesHideAreFound_extended(t *testing.T) {
	for fault, want := range hotelFaults {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			o := verify.Options{Commands: 300, Seed: 1, Only: []string{want.check}}
			result, verdict := verify.Failed, verify.Unfit
			if want.check == "" {
				o.Only, result, verdict = []string{"unusual-values", "rejections", "dropped-errors"}, verify.OK, verify.Passed
			}
			r := run(t, []string{roleKey + "=hotel-" + fault}, o)
			for _, c := range r.Checks {
				if r.Verdict != verdict || c.Result != result || !strings.Contains(c.Detail, want.detail) {
					t.Errorf("%s; %s: %s: %.500s", r.Verdict, c.Name, c.Result, c.Detail)
				}
			}
		})
	}
}
