package raftimport

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// checkResult rejects a result that raftfsm's default encoding would strip of its meaning. With raft, callers got the Go
// value itself, so many FSMs report a rejection in a field that JSON drops.
//
// Package raftfsm cannot reject it: replicas of different releases must give the same results.
func checkResult(result any) error {
	switch result.(type) {
	case nil, error, json.Marshaler, encoding.TextMarshaler:
		return nil
	}
	t := reflect.TypeOf(result)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return nil
	}
	const advice = "set raftfsm.Options.EncodeResult, for the import and for the group"
	fields := reflect.VisibleFields(t)
	for _, f := range fields {
		if f.Type == reflect.TypeFor[error]() {
			return fmt.Errorf("the FSM returns a %T, and JSON cannot carry the error in its field %s: %s", result, f.Name, advice)
		}
	}
	if !slices.ContainsFunc(fields, reflect.StructField.IsExported) {
		return fmt.Errorf("the FSM returns a %T, which has no exported field, so callers would get an empty result: %s", result, advice)
	}
	return nil
}
