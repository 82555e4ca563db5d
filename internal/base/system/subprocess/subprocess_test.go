package subprocess

import (
	"runtime"
	"slices"
	"testing"
	"time"
)

func TestSplitCommand(t *testing.T) {
	got, err := Split(`  a "b c"  'd "e"' "" f'g'h `)
	if want := []string{"a", "b c", `d "e"`, "", "fgh"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}

func TestCommandMayLeaveAChildBehind(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("it needs sh")
	}
	// The child ends when its pipe is closed.
	out, err := Output(t.Context(), []string{"sh", "-c", "while echo >&2; do sleep 0.2; done & echo keys"}, time.Minute, 100)
	if err != nil || string(out) != "keys\n" {
		t.Errorf("%q, %v", out, err)
	}
}
