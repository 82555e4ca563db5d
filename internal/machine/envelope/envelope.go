// Package envelope is the wire format of typed calls, which Go shares with Python and TypeScript. A request is
// {"NAME": ARGUMENTS}, a result is JSON or raw bytes, and a refusal is a text. Callers and state machines both use it.
//
// The texts of its errors become results, which replicas compare. So they never quote encoding/json, whose texts
// change with Go, and they must not change between releases.
//
// Read envelope.go first, then router.go and refusal.go.
package envelope

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/exactjson"
	"github.com/diarchy/diarchy/internal/machine/outcome"
)

// Encode returns a request. Its error is for the caller, and never a result.
func Encode(name string, args any) ([]byte, error) {
	request, err := json.Marshal(map[string]any{name: Addressable(args)})
	if err != nil {
		return nil, fmt.Errorf("%s was not sent, because its arguments cannot be written as JSON: %w", name, err)
	}
	return request, nil
}

// Split returns the parts of a request. It does not validate the arguments: [DecodeArgs] does, and so also finds a
// second member of the object.
func Split(request []byte) (name, args []byte, ok bool) {
	inside, opens := bytes.CutPrefix(trim(request), []byte("{"))
	inside, closes := bytes.CutSuffix(inside, []byte("}"))
	key, args, found := bytes.Cut(inside, []byte(":")) // no valid name has a colon
	key = trim(key)
	if !opens || !closes || !found || len(key) < 2 || key[0] != '"' || key[len(key)-1] != '"' {
		return nil, nil, false
	}
	if bytes.IndexByte(key, '\\') < 0 {
		return key[1 : len(key)-1], trim(args), true
	}
	var unescaped string
	err := json.Unmarshal(key, &unescaped)
	return []byte(unescaped), trim(args), err == nil
}

func trim(b []byte) []byte { return bytes.Trim(b, " \t\r\n") }

// DecodeArgs decodes the arguments that Split has returned. It rejects unknown fields.
func DecodeArgs[A any](data []byte) (args A, err error) {
	if string(data) == "null" && reflect.TypeFor[A]().Kind() == reflect.Pointer { // or any client could crash the handler
		return args, errors.New("expected a value, not null")
	}
	if decodeStrictly(data, &args) && exactjson.FinishCommand(data, &args) == nil {
		return args, nil
	}
	var zero A
	return zero, explain(data, func(part []byte) bool { return decodeStrictly(part, new(A)) })
}

// explain finds the field that makes arguments invalid, by trying each alone.
func explain(data []byte, fits func([]byte) bool) error {
	if !json.Valid(data) {
		return errors.New("expected one JSON value")
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(data, &fields) == nil && fits([]byte("{}")) {
		for name, value := range fsm.Sorted(fields) {
			if alone, _ := Encode(name, value); fits(alone) { // valid JSON can always be encoded
				continue
			}
			if empty, _ := Encode(name, nil); fits(empty) {
				return fmt.Errorf("the value of %.64q does not fit its type", name)
			}
			return fmt.Errorf("unknown field %.64q", name)
		}
	}
	return errors.New("the value does not fit its type")
}

// A decoder is reused, because only a json.Decoder can reject unknown fields, and a new one costs more than a small command.
type decoder struct {
	input bytes.Reader
	json  *json.Decoder
}

// reusedBytesMax limits the buffer that a pooled decoder keeps.
const reusedBytesMax = 64 << 10

var decoders = sync.Pool{New: func() any {
	d := new(decoder)
	d.json = json.NewDecoder(&d.input)
	d.json.DisallowUnknownFields()
	return d
}}

func decodeStrictly(data []byte, into any) bool {
	d := decoders.Get().(*decoder)
	d.input.Reset(data)
	end := d.json.InputOffset() + int64(len(data))
	if d.json.Decode(into) != nil || d.json.InputOffset() != end {
		return false // the decoder may have input left, so it is not reused
	}
	if data[0] == '{' && len(data) <= reusedBytesMax { // after any other value it may have seen io.EOF
		d.input.Reset(nil)
		decoders.Put(d)
	}
	return true
}

// Addressable returns a pointer to a copy of v, unless that makes no difference to JSON. Without one, encoding/json
// ignores marshalers with a pointer receiver, and writes a big.Int as {}.
func Addressable(v any) any {
	switch value := reflect.ValueOf(v); {
	case !value.IsValid():
		return v
	case value.Kind() == reflect.Struct, value.Kind() == reflect.Array, Marshals(reflect.PointerTo(value.Type())):
		p := reflect.New(value.Type())
		p.Elem().Set(value)
		return p.Interface()
	}
	return v
}

// EncodeValue encodes a result or an event. A []byte is copied, and anything else becomes JSON.
func EncodeValue(v any) ([]byte, error) {
	if b, ok := v.([]byte); ok {
		return bytes.Clone(b), nil // it may be part of the state, or of the command
	}
	b, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("a %T cannot be written as JSON", v)
	}
	outcome.WarnIfDropsError(v, "return it as the handler's error, or store its text in an exported field")
	return b, nil
}

// DecodeResult stores the result of the named request. It ignores unknown fields, which a later version of the state
// machine may add. Its error is for the caller, and never a result.
func DecodeResult(name string, data []byte, into any) error {
	if b, ok := into.(*[]byte); ok {
		*b = bytes.Clone(data)
		return nil
	}
	if len(data) == 0 {
		return nil
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("%s was executed, but its result does not fit the declared type: %w", name, err)
	}
	return nil
}
