package preflight

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/programs"
)

func checkOf(system string, said *string) Check {
	program := []byte("\x7fELF is no program")
	return Check{
		Build:       programs.Build{Name: "m", Language: programs.Native, Files: []programs.File{programs.FileOf(system, program)}},
		Content:     program,
		Interpreter: func(context.Context, string) ([]string, error) { return nil, nil },
		Say:         func(format string, args ...any) { *said += fmt.Sprintf(format, args...) },
	}
}

func TestBuildThatCannotRunHerePasses(t *testing.T) {
	for system, want := range map[string]string{
		"plan9/arm":         "not verified on this computer: the build is for plan9/arm",
		programs.ThisSystem: "not verified on this computer: ",
	} {
		var said string
		if err := checkOf(system, &said).Run(t.Context()); err != nil || !strings.HasPrefix(said, want) {
			t.Errorf("%s: %v, and %q", system, err, said)
		}
	}
}

func TestInterruptedCheckDoesNotPass(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var said string
	if err := checkOf(programs.ThisSystem, &said).Run(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("%v, and %q", err, said)
	}
}
