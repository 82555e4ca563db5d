package kv_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestTypedTextIsUnderstoodOrRefusedWithItsCause(t *testing.T) {
	for text, cause := range map[string]string{
		"put a 'hello'":           "straight double quotes",
		"put a \u201chello\u201d": "straight double quotes",
		"put \u201ea b\u201c":     "straight double quotes",
		"put a Z\xfcrich":         "not UTF-8",
		"put a it's":              "",
		`put a "'hello'"`:         "",
		"# 'a comment'\nput a 1":  "",
		`{"then":[{"op":"PUT","key":"a","text":"1"}]}`: "put, delete, append",
	} {
		_, err := kv.ParseTxn(text)
		errs := []error{err}
		if strings.HasPrefix(text, "put") {
			_, err = kv.ParseCommand(text)
			errs = append(errs, err)
		}
		for _, err := range errs {
			if cause == "" && err != nil || cause != "" && !(errors.Is(err, kv.ErrInvalid) && strings.Contains(err.Error(), cause)) {
				t.Errorf("%q: %v; want %q", text, err, cause)
			}
		}
	}
}
