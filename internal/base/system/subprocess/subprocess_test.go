package subprocess

import (
	"slices"
	"testing"
)

func TestSplitCommand(t *testing.T) {
	got, err := Split(`  a "b c"  'd "e"' "" f'g'h `)
	if want := []string{"a", "b c", `d "e"`, "", "fgh"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}
