package dev

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestTheRunsOwnDataIsNoSave(t *testing.T) {
	project, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(os.Mkdir(filepath.Join(project, "data"), 0o700), os.Symlink(project, link)); err != nil {
		t.Skip(err) // Windows may not allow links
	}
	r := &Run{Dir: filepath.Join(link, "data"), Project: &Project{Paths: []string{link}}}
	for file, isSave := range map[string]bool{"data/log": false, "machine.py": true} {
		before := r.stamp()
		if err := os.WriteFile(filepath.Join(project, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if (r.stamp() != before) != isSave {
			t.Errorf("%s counts as a save: %t", file, !isSave)
		}
	}
}
