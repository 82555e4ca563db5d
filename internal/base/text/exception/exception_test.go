package exception

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

const (
	card = "4111"

	python = "Traceback (most recent call last):\n  File \"machine.py\", line 7, in pay\n    raise Declined(card)\n" +
		"machine.Declined: card 4111\n4111\n"
	node   = "RangeError: card 4111\n4111\n    at Shop.pay (file:///machine.js:7:11)\n    at node:events:1:2"
	golang = "panic: card 4111\n\t4111\n\ngoroutine 9 [running]:\nmain.(*Shop).pay(0x4111, {0x1, 0x2})\n\t/src/machine.go:7 +0x25\n"
)

func TestLogHasNoTextOfAnException(t *testing.T) {
	for _, c := range []struct {
		message string
		attrs   []any
		kept    []string
	}{
		{"Traceback", []any{"stream", "stderr", "stack", python}, []string{"kind=machine.Declined", "line 7, in pay"}},
		{"RangeError: card 4111", []any{"stack", node, "stream", "stderr"}, []string{"kind=RangeError", "machine.js:7:11"}},
		{"panic: card 4111", []any{"stream", "stderr", "stack", golang}, []string{"kind=panic", "main.(*Shop).pay", "machine.go:7"}},
		{"", []any{"stream", "stderr", "stack", "panic: runtime error: index out of range [4111]"}, []string{"index out of range"}},
		{"", []any{"stream", "stderr", "stack", "fatal error: out of memory\n4111"}, []string{"out of memory"}},
		{"the machine has panicked", []any{PanicKey, card, "stack", golang}, []string{"machine.go:7"}},
		{"command 5 has failed and had no effect: no such column: 4111", []any{"stream", "stderr"}, []string{"command 5 has failed"}},
		{`the timer "4111" has failed and had no effect; attempt 2 is in 1 s: no`, []any{"stream", "stderr"}, []string{"the timer"}},
		{"machine lost", []any{"err", errors.New("plugin shop has thrown: apply: Declined: 4111")}, []string{"shop has thrown: apply: Declined"}},
		{"machine lost", []any{"err", errors.New("apply of commands 5 to 5: panic: 4111")}, []string{"commands 5 to 5"}},
		{"machine lost", []any{"err", fmt.Errorf("restore: %w", Quoted("no card 4111"))}, []string{"restore: "}},
		{"plugin process ended", []any{"reason", "exit status 2; its last output: 4111"}, []string{"exit status 2"}},
		{"the backup cannot be loaded", []any{"err", "restore: KeyError: 4111"}, []string{"KeyError"}},
		{"a replica's start panicked", []any{"panic", "a bug", "stack", "of the node"}, []string{"a bug", "of the node"}},
		{"printed on purpose", []any{"stream", "stdout", "n", 3}, []string{"printed on purpose", "n=3"}},
	} {
		var out bytes.Buffer
		Hide(slog.New(slog.NewTextHandler(&out, nil))).With("group", "shop").Error(c.message, c.attrs...)
		_, line, _ := strings.Cut(out.String(), " level=")
		for _, kept := range c.kept {
			if strings.Contains(line, card) || !strings.Contains(line, kept) {
				t.Errorf("expected %q, and no card: %s", kept, line)
			}
		}
	}
}

func TestTextOfAReport(t *testing.T) {
	for report, want := range map[string]string{python: "machine.Declined: card 4111 4111", node: "RangeError: card 4111 4111", golang: "panic: card 4111 4111"} {
		if got := Text(report); got != want {
			t.Errorf("%q, expected %q", got, want)
		}
	}
}
