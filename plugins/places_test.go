//go:build unix

package plugins

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
)

// withSpare returns a run directory, and the directory in which its only spare is made.
func withSpare(t *testing.T) (run, temp string) {
	dir, err := shorttemp.Mkdir("s")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return filepath.Join(dir, "data", "run"), dir
}

func placesWithSpare(run, temp string) *places {
	return &places{log: slog.New(slog.DiscardHandler), all: []*place{{base: run}, {base: temp, isSpare: true}}}
}

func spares(temp string) []string {
	found, _ := filepath.Glob(filepath.Join(temp, sparePrefix+"*"))
	return found
}

func TestProgramRunsFromASpareDirectory(t *testing.T) {
	const program = "echo it runs as $0 >&2\n"
	spec := Spec{Name: "given", Path: "given", SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(program))), Interpreter: []string{"/bin/sh"}}
	for _, trouble := range []string{"none", "full", "deleted"} {
		run, temp := withSpare(t)
		h, err := New(Options{RunDir: run})
		if err != nil {
			t.Fatal(err)
		}
		h.places = placesWithSpare(run, temp)
		if trouble == "deleted" {
			if err := errors.Join(h.admit([]Spec{spec}), os.RemoveAll(filepath.Dir(run))); err != nil {
				t.Fatal(err)
			}
		}
		isFull := trouble == "full"
		_, err = h.Start(t.Context(), spec, "group", func(w io.Writer) error {
			if isFull {
				isFull = false
				return syscall.ENOSPC
			}
			_, err := io.WriteString(w, program)
			return err
		})
		want := filepath.Join(temp, sparePrefix)
		if trouble == "none" {
			want = run
		}
		if !strings.Contains(fmt.Sprint(err), "it runs as "+want) {
			t.Errorf("%s: %v; expected it in %s", trouble, err, want)
		}
		if err := h.Close(); err != nil || len(spares(temp)) > 0 {
			t.Errorf("%s: Close: %v, and %v is left", trouble, err, spares(temp))
		}
		if _, err := os.Stat(filepath.Dir(run)); trouble == "deleted" && err == nil {
			t.Error("the data directory was made again")
		}
	}
}

func TestOnlyLackOfSpaceLeadsToASpare(t *testing.T) {
	run, temp := withSpare(t)
	p := placesWithSpare(run, temp)
	defer p.close()
	failWith := func(err error) error { return p.use(Spec{}, 0, func(string) error { return err }) }
	if err := failWith(syscall.EIO); err != syscall.EIO || len(spares(temp)) > 0 {
		t.Errorf("%v; the spares: %v", err, spares(temp))
	}
	if err := failWith(syscall.ENOSPC); !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "TMPDIR") {
		t.Errorf("if all are full: %v", err)
	}
	p.all[1].base = filepath.Join(temp, "of unknown size")
	if order := p.byRoom(math.MaxUint64); !order[0].isSpare {
		t.Error("a disk without the room comes first")
	}
}

func TestSpareOfAKilledHostIsRemoved(t *testing.T) {
	run, temp := withSpare(t)
	killed, alive := placesWithSpare(run, temp), placesWithSpare(run, temp)
	defer alive.close()
	_, err := killed.open(killed.all[1], Spec{})
	kept, err2 := alive.open(alive.all[1], Spec{})
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	killed.all[1].dir.lock.Close()
	placesWithSpare(run, temp).removeAbandoned()
	if left := spares(temp); len(left) != 1 || left[0] != filepath.Dir(kept) {
		t.Errorf("%v are left, want only the parent of %s", left, kept)
	}
}
