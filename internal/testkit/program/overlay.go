package program

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// An Edit inserts Text into a source file, directly after the first occurrence of After. File is relative to [Root].
type Edit struct{ File, After, Text string }

// Overlay writes edited copies of source files to dir, and returns the flag that makes the go command use them.
func Overlay(dir string, edits ...Edit) (flag string, _ error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	copies := map[string]string{}
	for _, e := range edits {
		original := filepath.Join(root, e.File)
		latest, isEdited := copies[original]
		if !isEdited {
			latest, copies[original] = original, filepath.Join(dir, strings.ReplaceAll(e.File, "/", "_"))
		}
		text, err := os.ReadFile(latest)
		if err != nil {
			return "", err
		}
		before, after, found := strings.Cut(string(text), e.After)
		if !found {
			return "", fmt.Errorf("%s has changed: adapt the edit that looks for %q", e.File, e.After)
		}
		if err := os.WriteFile(copies[original], []byte(before+e.After+e.Text+after), 0o600); err != nil {
			return "", err
		}
	}
	list, _ := json.Marshal(map[string]any{"Replace": copies}) // strings cannot fail
	file := filepath.Join(dir, "overlay.json")
	return "-overlay=" + file, os.WriteFile(file, list, 0o600)
}
