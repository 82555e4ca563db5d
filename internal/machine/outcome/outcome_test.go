package outcome_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/envelope"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/plugins/fsmpb"
	"github.com/diarchy/diarchy/plugins/sdk"
	"github.com/diarchy/diarchy/raftengine/raftfsm"
)

// typedResult returns what fsm.Typed makes of an answer.
func typedResult(t *testing.T, answer any) fsm.Result {
	m, results := fsm.Typed[int, any]{Handle: func(fsm.Entry, int) (any, error) { return answer, nil }}, make([]fsm.Result, 1)
	if err := m.Apply(t.Context(), fsm.Batch{Entries: []fsm.Entry{{Data: []byte("1")}}}, results); err != nil {
		t.Fatal(err)
	}
	return results[0]
}

func TestLostResults(t *testing.T) {
	textOf := func(_ []byte, err error) string { return err.Error() }
	sources := [3]outcome.Source{{}, {SaysExecuted: true}, {SaysExecuted: true, SQL: true}}
	expect := func(want [3]bool, texts ...string) {
		for _, text := range texts {
			for i, s := range sources {
				if s.IsLost(text) != want[i] {
					t.Errorf("%q from %+v: want %v", text, s, want[i])
				}
			}
		}
	}
	expect([3]bool{true, true, true},
		typedResult(t, math.NaN()).Err, textOf(raftfsm.EncodeResult(math.NaN())), textOf(sdk.EncodeProto(wrapperspb.String("\xff"))),
		"the command was executed, but its answer cannot be written as JSON: look for NaN or Infinity",
		"the machine's answer is over the group's limit of 100 bytes (limits.result_bytes), and is lost",
		"result too large (1000 > 100): the command was executed, but its result is lost",
		"result too large (93 > 50)", fmt.Sprintf(outcome.TooLarge, 5<<20, fsmpb.ResultBytesMax))
	expect([3]bool{true, true, false}, textOf(envelope.EncodeValue(math.NaN())))
	expect([3]bool{true, false, false}, "result too large (1000 > 100)")
	expect([3]bool{}, "", fsm.Later, "sold", "result too large (try a filter)", "no item result too large (1000 > 100)")
}

type (
	coded     struct{ Code int }
	response  struct{ err error }
	explained struct{ err error }
	Loop      struct {
		*Loop
		Err error
	}
)

func (*coded) Error() string                     { return "coded" }
func (e explained) MarshalText() ([]byte, error) { return []byte(e.err.Error()), nil }

func TestDroppedErrors(t *testing.T) {
	var log strings.Builder
	outcome.Log.Store(slog.New(slog.NewTextHandler(&log, nil)))
	defer outcome.Log.Store(nil)
	sold, loop := errors.New("sold"), new(Loop)
	loop.Loop = loop
	for _, c := range []struct {
		result any
		path   string // "" if nothing is dropped
	}{
		{&response{sold}, ".err"},
		{response{syscall.EEXIST}, ".err"},
		{response{&coded{1}}, ".err"},
		{struct{ Err error }{context.DeadlineExceeded}, ".Err"},
		{struct{ Rows []*response }{[]*response{nil, {}, {sold}}}, ".Rows[].err"},
		{struct{ errs []error }{[]error{nil, sold}}, ".errs[]"},
		{map[string]any{"error": fmt.Errorf("seat: %w", sold)}, "[]"},
		{nil, ""},
		{&response{}, ""},
		{response{(*coded)(nil)}, ""},
		{struct{ Err error }{&coded{1}}, ""},
		{explained{sold}, ""},
		{struct{ store *response }{&response{sold}}, ""},
		{loop, ""},
	} {
		log.Reset()
		outcome.ForgetWarnings()
		for range 2 {
			if r := typedResult(t, c.result); r.Err != "" {
				t.Errorf("a %T gives %q, unlike in earlier releases", c.result, r.Err)
			}
		}
		if got := log.String(); c.path == "" && got != "" || c.path != "" && strings.Count(got, ")"+c.path+", so") != 1 {
			t.Errorf("a %T: want %q, got %q", c.result, c.path, got)
		}
	}
}
