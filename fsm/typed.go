package fsm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"

	"github.com/diarchy/diarchy/internal/machine/exactjson"
	"github.com/diarchy/diarchy/internal/machine/outcome"
)

// Typed implements [Machine.Apply] for commands and answers that are Go types. Embed it
// beside [Base], set Handle, and write Query, Snapshot and Restore as for any machine:
//
//	type Counter struct {
//		fsm.Base
//		fsm.Typed[Add, Total]
//		…
//	}
//
// Set the fields before Open, and do not change them afterwards. For JSON commands, package fsm/typed is simpler.
type Typed[C, R any] struct {
	// Handle executes one command. Its error becomes Result.Err, and the answer is then
	// dropped. The text of an error is part of the result, so it must be equal on every
	// replica. If the error wraps [ErrLost], Apply returns it instead, and the machine is lost.
	// With [ErrLater], the command waits for [Typed.Answer] or [Typed.Refuse].
	Handle func(e Entry, command C) (R, error)

	// Decode decodes Entry.Data. The host reuses those bytes once Apply returns, so
	// copy whatever the machine keeps of them. An error becomes Result.Err, and Handle
	// is not called. nil decodes JSON and ignores unknown fields; [StrictJSON] rejects
	// them.
	Decode func(data []byte) (C, error)

	// Encode encodes an answer into Result.Value. nil encodes JSON. After an error the effects of
	// Handle remain. The caller then gets result_gone from the default and from sdk.EncodeProto.
	// Any other error is the command's rejection.
	Encode func(answer R) ([]byte, error)

	// Locker, if set, is locked once for each command or tick, with its timers and notices.
	// Take the same lock in Query, so that Query never sees a half-executed command. With
	// a sync.RWMutex, a read lock is enough.
	Locker sync.Locker

	// Tick and Due are for machines with Capabilities.Ticks, and either may be nil.
	// Tick is called when the group's time advances without a command. Due returns
	// Result.Due and is called after each batch.
	Tick func(time int64)
	Due  func() int64

	// Timers, if set, fire before each command and in each tick, with Locker locked. The machine
	// needs Capabilities.Ticks. See [Timers.OnFire].
	Timers Firing

	// Notice, if set, gets each of Batch.Notices, with Locker locked, after the timers have fired. The
	// machine needs Capabilities.Callers.
	Notice func(Notice)

	// The time, the outputs and the generator of the command or tick that is being executed.
	now       int64
	out       []Output
	seed      Seed
	generator Generator
	// What is being executed, for a panic.
	source  CrashSource
	command uint64
}

// Apply implements [Machine].
func (t *Typed[C, R]) Apply(ctx context.Context, b Batch, results []Result) error {
	t.seed = b.Seed
	if len(b.Entries) == 0 {
		t.tick(ctx, b.Time, b.Notices)
		results[0], t.out = Result{Out: t.out}, nil
	}
	for i := range b.Entries {
		r, err := t.apply(ctx, &b.Entries[i])
		if err != nil {
			return err
		}
		r.Out, t.out = t.out, nil
		results[i] = r
	}
	t.source, t.command = InBatch, 0
	if t.Due != nil || t.Timers.due != nil {
		results[len(results)-1].Due = t.earliestDue()
	}
	return nil
}

// Executing implements [Tracked].
func (t *Typed[C, R]) Executing() (source CrashSource, command uint64) { return t.source, t.command }

// Now is the time of the command or tick that is being executed, in Unix nanoseconds. It is for the
// handlers that get no Entry. After an outage it is much later than the At of a timer that fires.
func (t *Typed[C, R]) Now() int64 { return t.now }

// NewID is [Generator.NewID], for the command or tick that is being executed. Declare Capabilities.Seeded, or
// anybody can compute its values and those of Random.
func (t *Typed[C, R]) NewID() string { return t.generator.NewID() }

// Random is [Generator.Random], for the command or tick that is being executed.
func (t *Typed[C, R]) Random() *rand.Rand { return t.generator.Random() }

// Emit adds an [Event] with v as JSON to the result. It panics if v cannot be written as JSON. Like
// Now, NewID, Random, Answer, Refuse and Send, it may be called only from Handle, Tick, Notice, and the handler of Timers.
func (t *Typed[C, R]) Emit(topic string, v any) {
	data, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("fsm: an event of topic %q: %v", topic, err))
	}
	t.Send(Event(topic, data))
}

// Answer answers the command with the given Entry.Index, for which Handle has returned [ErrLater].
func (t *Typed[C, R]) Answer(index uint64, answer R) {
	value, err := t.encode(answer)
	if err != nil {
		t.Refuse(index, err)
		return
	}
	t.Send(Answer(index, value, ""))
}

// Refuse is like Answer, but with an application error.
func (t *Typed[C, R]) Refuse(index uint64, err error) { t.Send(Answer(index, nil, refused(err).Err)) }

// Send adds an output to the result.
func (t *Typed[C, R]) Send(o Output) { t.out = append(t.out, o) }

// step runs a command or tick after the timers that are due. It locks once, so that no query comes
// between them.
func (t *Typed[C, R]) step(ctx context.Context, time int64, run func()) {
	if t.Locker != nil {
		t.Locker.Lock()
		defer t.Locker.Unlock()
	}
	t.now, t.generator = time, Generator{seed: t.seed, index: t.command, time: time}
	if t.Timers.fire != nil {
		next := t.source
		t.source = InTimer
		t.Timers.fire(ctx, time, &t.generator)
		t.source = next
	}
	run()
}

func (t *Typed[C, R]) tick(ctx context.Context, time int64, notices []Notice) {
	t.source, t.command = InTimer, 0
	t.step(ctx, time, func() {
		if t.Tick != nil {
			t.Tick(time)
		}
		if t.source = InNotice; t.Notice != nil {
			for _, n := range notices {
				t.Notice(n)
			}
		}
	})
}

func (t *Typed[C, R]) earliestDue() (earliest int64) {
	consider := func(at int64) {
		if at != 0 && (earliest == 0 || at < earliest) {
			earliest = at
		}
	}
	if t.Due != nil {
		consider(t.Due())
	}
	if t.Timers.due != nil {
		consider(t.Timers.due())
	}
	return earliest
}

// apply executes one command. It returns an error only if the machine is lost; all other
// errors become Result.Err.
func (t *Typed[C, R]) apply(ctx context.Context, e *Entry) (Result, error) {
	t.source, t.command = InCommand, e.Index
	command, err := t.decode(e.Data)
	if err != nil {
		t.step(ctx, e.Time, func() {})
		return refused(err), nil
	}
	var answer R
	t.step(ctx, e.Time, func() { answer, err = t.Handle(*e, command) })
	if errors.Is(err, ErrLost) {
		return Result{}, err
	}
	if errors.Is(err, ErrLater) {
		return Result{Err: Later}, nil
	}
	if err != nil {
		return refused(err), nil
	}
	value, err := t.encode(answer)
	if err != nil {
		return refused(err), nil
	}
	return Result{Value: value}, nil
}

func (t *Typed[C, R]) decode(data []byte) (C, error) {
	if t.Decode != nil {
		return t.Decode(data)
	}
	var command C
	if json.Unmarshal(data, &command) != nil || exactjson.FinishCommand(data, &command) != nil {
		return command, jsonError(data, command)
	}
	return command, nil
}

func (t *Typed[C, R]) encode(answer R) ([]byte, error) {
	if t.Encode != nil {
		return t.Encode(answer)
	}
	value, err := json.Marshal(answer)
	if err != nil {
		return nil, fmt.Errorf("the answer, a %T, cannot be written as JSON", answer)
	}
	outcome.WarnIfDropsError(answer, "return it as the error of Handle, or set Typed.Encode")
	return value, nil
}

// refused makes an application error of err. It replaces an empty text, which would look like
// success.
func refused(err error) Result {
	text := err.Error()
	if text == "" {
		text = "refused without a reason"
	}
	return Result{Err: text}
}

// StrictJSON is a [Typed.Decode] that rejects a command with a field unknown to C. Such a
// field may be misspelt, or belong to a later version of the machine.
//
//	m.Decode = fsm.StrictJSON[Command]
//
// As with the default decoder, a time.Time keeps its offset, and times with equal offsets have the same location: UTC
// for 0, and never the host's zone. So == and AddDate give the same on every replica, and after a restore.
func StrictJSON[C any](data []byte) (C, error) {
	var command C
	if !json.Valid(data) { // a Decoder would ignore whatever follows the first value
		return command, jsonError(data, command)
	}
	in := json.NewDecoder(bytes.NewReader(data))
	in.DisallowUnknownFields()
	err := in.Decode(&command)
	if err == nil {
		err = exactjson.FinishCommand(data, &command)
	}
	if err == nil {
		return command, nil
	}
	if field, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		return command, fmt.Errorf("the command is no %T: it has no field %s", command, field)
	}
	return command, jsonError(data, command)
}

// jsonError describes a decoding error without the error text of encoding/json, which can
// change between Go releases. The description is part of the result, so it must be equal
// on every replica.
func jsonError(data []byte, command any) error {
	if !json.Valid(data) {
		return fmt.Errorf("the command is no %T: it is not JSON", command)
	}
	return fmt.Errorf("the command is no %T: its JSON does not fit", command)
}
