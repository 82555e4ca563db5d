package filelock

import (
	"errors"
	"path/filepath"
	"testing"
)

// While the first lock is open, another Take fails, and its error names the holder.
func TestLockIsExclusive(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	first, err := Take(path, "the first")
	if err != nil {
		t.Fatal(err)
	}
	var held *HeldError
	if _, err := Take(path, "the second"); !errors.As(err, &held) || held.Holder != "the first" || held.Path != path {
		t.Errorf("a second lock: %v", err)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	second, err := Take(path, "2")
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()
	if _, err := Take(path, "the third"); !errors.As(err, &held) || held.Holder != "2" {
		t.Errorf("the file still has text of an earlier holder: %v", err)
	}
}

// If the file cannot be opened, the error of Take must not be a HeldError.
func TestLockWithoutADirectory(t *testing.T) {
	var held *HeldError
	if _, err := Take(filepath.Join(t.TempDir(), "none", "lock"), "x"); err == nil || errors.As(err, &held) {
		t.Errorf("in a missing directory: %v", err)
	}
}
