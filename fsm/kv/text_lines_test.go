package kv_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestTransactionOnLines(t *testing.T) {
	for text, want := range map[string]string{
		"put a 1\nput b 2\n":  "then put a 1; put b 2",
		"put a 1;\rput b #2;": "then put a 1; put b #2",
		"# a \"sale\r\nif\r\n  exists a\r\n  absent b\r\n\r\nthen put a 1 ttl=1s\r\n  # why\r\n  get b\r\nelse\r\n  get a\r\n": "if exists a; absent b then put a 1 ttl=1s; get b else get a",
		"then put a\n#1;\nput\nb 2": "then put a #1; put b 2",
	} {
		command, _ := kv.ParseCommand("txn " + want)
		if got, err := kv.ParseTxn(text); err != nil || !bytes.Equal(got.Command(), command) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"then put a\nelse\nput b 1":        "line 1: expected a value",
		"put a 1\r\n\r\nadd b x\r\nget c":  `line 3: "x"`,
		"put a 1\nput b two words\nget c":  `line 2: did not expect "words"`,
		"put a 1\nput b \"2\nget c":        "line 2: a quoted string",
		"if exists a\nput b 1":             `line 2: unknown guard "put"`,
		"put a 1\nthen put b 2":            `line 2: did not expect "then"`,
		"put a 1\nif exists a\nthen get b": `line 2: unknown command "if"`,
		"get a\nget \"\"\nget b":           "line 2: ",
	} {
		if _, err := kv.ParseTxn(text); !errors.Is(err, kv.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, expected %s", text, err, want)
		}
	}
}
