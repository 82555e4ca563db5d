package raftfsm

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/outcome"
)

// result converts the FSM's return value: nil to an empty answer, an error to an application
// error, and everything else with EncodeResult.
//
// An FSM often returns its error in a field of a struct. If the default encoding drops that, the command is rejected too.
// Earlier releases reported a success, and a replay must give the same results. So this applies only with a seed, which a
// group gets when it is created with this release's machine, or upgraded to it.
func (m *machine) result(returned any, seed fsm.Seed) fsm.Result {
	switch v := returned.(type) {
	case nil:
		return fsm.Result{}
	case error:
		if isNilPointer(v) {
			return fsm.Result{}
		}
		return refused(v)
	}
	value, err := m.o.EncodeResult(returned)
	if err != nil {
		return refused(err)
	}
	if m.encodesJSON && !seed.IsZero() {
		if path, found := outcome.DroppedField(returned); found {
			return refused(fmt.Errorf("raftfsm: the FSM returned an error in (%T)%s: to get its text, set Options.EncodeResult", returned, path))
		}
	}
	return fsm.Result{Value: value}
}

// isNilPointer reports whether err holds a nil pointer. An FSM that returns such an error means
// "no error", and calling the Error method could panic.
func isNilPointer(err error) bool {
	v := reflect.ValueOf(err)
	return v.Kind() == reflect.Pointer && v.IsNil()
}

// refused returns an application error. Its text is never empty, since an empty text would mean
// success.
func refused(err error) fsm.Result {
	text := err.Error()
	if text == "" {
		text = fmt.Sprintf("the FSM returned an empty error of type %T", err)
	}
	return fsm.Result{Err: text}
}

// EncodeResult is the default of Options.EncodeResult. It returns []byte and string unchanged,
// and anything else as JSON. For a value that JSON cannot express, such as a channel, a
// function or NaN, it returns an error that names the type.
//
// JSON drops unexported fields, and writes most errors as {}. A result with such an error needs its
// own Options.EncodeResult: EncodeResult logs a warning, and 'diarchy plugin verify' fails. If that option is nil, an
// error in a field also rejects the command.
func EncodeResult(result any) ([]byte, error) {
	switch v := result.(type) {
	case []byte:
		// The FSM may reuse its bytes in a later command.
		return bytes.Clone(v), nil
	case string:
		return []byte(v), nil
	}
	b, err := json.Marshal(result)
	if err != nil {
		return nil, fmt.Errorf("raftfsm: cannot encode the result of type %T as JSON: return []byte, string, an error or a value for JSON, or set Options.EncodeResult", result)
	}
	outcome.WarnIfDropsError(result, "set raftfsm's Options.EncodeResult to a function that returns this error")
	return b, nil
}
