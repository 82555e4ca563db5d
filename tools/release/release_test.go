package main

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

var dist = flag.String("dist", "../../dist", "what 'make release' built")

// The function "clear" must refuse a directory that contains a subdirectory "diarchy". A release
// contains only files, so the subdirectory may be a checkout.
func TestClearKeepsOtherFiles(t *testing.T) {
	out := t.TempDir()
	if err := os.Mkdir(filepath.Join(out, "diarchy"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := clear(out); err == nil {
		t.Error("the directory was removed")
	}
}

// A build of the same commit in another directory gives the same files, also on a computer that
// has no modules yet.
func TestReproducible(t *testing.T) {
	before, err := os.ReadFile(filepath.Join(*dist, sumsName))
	if err != nil {
		t.Fatalf("run 'make release' first: %v", err)
	}
	elsewhere := filepath.Join(t.TempDir(), "elsewhere")
	if out, err := exec.Command("git", "clone", "--quiet", "../..", elsewhere).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	modules := t.TempDir()
	t.Setenv("GOMODCACHE", modules)
	t.Cleanup(func() { // the go command makes its files read-only
		clean := exec.Command("go", "clean", "-modcache")
		clean.Env = append(os.Environ(), "GOMODCACHE="+modules)
		if out, err := clean.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	// A release for Linux has every kind of file except a zip archive. One for Windows has a zip
	// archive.
	if err := run(elsewhere, filepath.Join(elsewhere, "dist"), []string{"linux/amd64", "windows/amd64"}); err != nil {
		t.Fatal(err)
	}
	after, err := os.ReadFile(filepath.Join(elsewhere, "dist", sumsName))
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Split(strings.TrimSpace(string(after)), "\n") {
		_, name, _ := strings.Cut(line, "  ")
		switch {
		case !bytes.Contains(before, []byte(name)):
			t.Errorf("%s has no %s: run 'make release' again, at this commit", *dist, name)
		case !bytes.Contains(before, []byte(line+"\n")):
			t.Errorf("differs from the first build: %s", line)
		}
	}
}
