package kv_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestTextThatWouldBeMisreadIsRefused(t *testing.T) {
	put := func(fields string) string { return `{"then":[{"op":"put","text":"1",` + fields + `}]}` }
	for text, want := range map[string]string{
		put("\n\"key\":\"M\xfcller\""):             `line 2 is not UTF-8`,
		"then put \"M\xfcller\" 1":                 `write \xfc`,
		"then put M\xfcller 1":                     "is not UTF-8",
		put(`"key":"a\ud83d"`):                     `\ud83d is half a character`,
		put(`"key":"\ude00\ud83d"`):                `\ude00 is half a character`,
		put(`"key":"\ud83d\u0041"`):                `\ud83d is half a character`,
		put(`"key":"a","Key":"b"`):                 `"Key" is there twice`,
		put(`"key":"a"`) + "}":                     "something follows",
		`{"if":[],"if":[],` + put(`"key":"a"`)[1:]: `"if" is there twice`,
	} {
		if _, err := kv.ParseTxn(text); !errors.Is(err, kv.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, expected %q", text, err, want)
		}
	}
	if _, err := kv.ParseCommand("put \"M\xfcller\" 1"); !errors.Is(err, kv.ErrInvalid) {
		t.Errorf("a quoted key in Latin-1: %v", err)
	}
	for text, key := range map[string]string{
		put(`"key":"\ud83d\ude00\\ud83d"`): `😀\ud83d`,
		put("\"key\":\"\ufffd\\ufffd\""):   "\ufffd\ufffd",
		put(`"key_base64":"/g=="`) + "\n":  "\xfe",
		`then put "M\xfcller" 1`:           "M\xfcller",
	} {
		if txn, err := kv.ParseTxn(text); err != nil || !bytes.Equal(txn.Then[0], kv.Put(key, []byte("1"), 0)) {
			t.Errorf("%q: %q, %v; expected the key %q", text, txn.Then, err, key)
		}
	}
}
