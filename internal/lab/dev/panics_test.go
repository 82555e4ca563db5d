package dev

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAPanicIsFoundAnywhereInALog(t *testing.T) {
	for line, want := range map[string]bool{
		"panic: runtime error":                              true,
		"fatal error: concurrent map writes":                true,
		`level=ERROR msg="client request ended in a panic"`: true,
		`level=WARN msg="panic: of the plugin"`:             false,
	} {
		log := filepath.Join(t.TempDir(), "node.log")
		if err := os.WriteFile(log, []byte("begun\n"+line+strings.Repeat("\nmore", 100)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := PanicIn(log); (err != nil) != want {
			t.Errorf("%s: %v", line, err)
		}
	}
}
