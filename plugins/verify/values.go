package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// An author's examples have ASCII, small numbers and one spelling of a time. This file sends what other callers do.

const unusualValues = "unusual-values"

func checkUnusualValues(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	return "", v.processes.guardMemory(ctx, guardedBytesMax, func() error { return sendThrice(ctx, v, list) })
}

// sendThrice sends the list three times. The snapshot comes after the first, so the restored machine must
// recognize every value that it has stored.
func sendThrice(ctx context.Context, v *verifier, list [][]byte) error {
	o := v.options(slices.Repeat(list, 3))
	err := contract("snapshot-beside-apply").Run(ctx, v.processes.alternating(), o)
	if errors.Is(err, fsmtest.ErrNotApplicable) {
		err = contract(deterministic).Run(ctx, v.processes.alternating(), o)
	}
	if err != nil || v.opened.Invariant == nil {
		return err
	}
	return checkInvariantAfterEach(ctx, v, list)
}

func checkInvariantAfterEach(ctx context.Context, v *verifier, list [][]byte) error {
	m, err := v.processes.startOpened(ctx, plain)
	if err != nil {
		return err
	}
	defer m.Close()
	player := script.Player{Machine: m, Opened: m.opened, Timeout: applyTimeout}
	for i, command := range list {
		e := fsm.Entry{Index: uint64(i + 1), Time: script.FirstTime + int64(i)*int64(time.Millisecond), Data: command}
		e.Caller = m.crowd.Caller(e.Index)
		if _, err := player.Step(ctx, script.Step{Kind: script.Command, Entry: e}); err != nil {
			return &fsmtest.Failure{Given: e.Index, Err: fmt.Errorf("%s: %w", script.ShownCommand(e), err)}
		}
	}
	return nil
}

// withVariants adds a copy of each command in which one value is unusual. The copy comes first, or it could be rejected
// as a duplicate.
func withVariants(random *rand.Rand, list [][]byte) (all [][]byte) {
	for _, command := range list {
		if spans := valuesOf(command); len(spans) > 0 {
			s := pick(random, spans)
			all = append(all, slices.Concat(command[:s[0]], variantOf(random, command[s[0]:s[1]]), command[s[1]:]))
		}
		all = append(all, command)
	}
	return all
}

var word = regexp.MustCompile(`\S+`)

// valuesOf returns the start and end of each value in JSON, at any depth, or of each word in a line of text.
func valuesOf(command []byte) (spans [][]int) {
	if !json.Valid(command) {
		if !isLine(command) {
			return nil
		}
		return word.FindAllIndex(command, -1)
	}
	tokens := json.NewDecoder(bytes.NewReader(command))
	tokens.UseNumber()
	var open []int
	for {
		start := len(command) - len(bytes.TrimLeft(command[tokens.InputOffset():], ",: \t\r\n"))
		token, err := tokens.Token()
		end := int(tokens.InputOffset())
		switch {
		case err != nil:
			return spans
		case token == json.Delim('{'), token == json.Delim('['):
			open = append(open, start)
		case token == json.Delim('}'), token == json.Delim(']'):
			spans, open = append(spans, []int{open[len(open)-1], end}), open[:len(open)-1]
		case !bytes.HasPrefix(bytes.TrimSpace(command[end:]), []byte(":")):
			spans = append(spans, []int{start, end})
		}
	}
}

// extremeNumbers has none near 2^32: as a size, that would take gigabytes instead of failing.
var extremeNumbers = []string{"0", "-1", "9007199254740993", "9223372036854775807", "-9223372036854775808", "18446744073709551615", "1e308"}

func variantOf(random *rand.Rand, value []byte) []byte {
	var decoded any
	if json.Unmarshal(value, &decoded) != nil {
		return []byte(variantOfText(random, string(value)))
	}
	if random.IntN(6) > 0 {
		switch decoded := decoded.(type) {
		case float64:
			return []byte(pick(random, extremeNumbers))
		case string:
			quoted, _ := json.Marshal(variantOfText(random, decoded)) // a string never fails
			return quoted
		}
	}
	return []byte("null")
}

// variantOfText spells a time differently. Into other text it puts characters of 2 to 4 bytes, so that a cut at
// a fixed length may split one.
func variantOfText(random *rand.Rand, text string) string {
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		minutes := pick(random, []int{0, 0, 0, 60, 330, -12 * 60, 14 * 60}) // the last two are the zones of the processes
		layout := pick(random, []string{".999999999-07:00", ".000000-07:00", ".000Z07:00"})
		return t.In(time.FixedZone("", 60*minutes)).Format("2006-01-02T15:04:05" + layout)
	}
	letters := []rune(text)
	at := random.IntN(len(letters) + 1)
	added := strings.Repeat(pick(random, []string{"é", "İ", "語", "🙂"}), pick(random, []int{1, 4, 16, 130}))
	return string(letters[:at]) + added + string(letters[at:])
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }
