// Package preflight runs the short form of 'diarchy plugin verify' on a build, before 'deploy' or 'plugin sign' signs it.
// The checks themselves are in package verify. This one decides whether they can run here, and what to tell the user.
package preflight

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/verify"
)

// limit ends the run of a program that is slow, or hangs.
const limit = 20 * time.Second

// A Check is for one build.
type Check struct {
	Build programs.Build
	// Content has the build's files, one after the other.
	Content []byte
	// Source is the path of the build's project, as a word for a shell.
	Source string
	// Interpreter returns the command that runs a program in a language on this computer, or nil for a native one.
	Interpreter func(ctx context.Context, language string) ([]string, error)
	// Say tells the user how a check without an error has ended.
	Say func(format string, args ...any)
}

// Run returns an error only for a fault that it has seen, or if ctx has ended.
func (c Check) Run(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	switch err := c.runExamples(limited); {
	case err == nil:
		c.Say("its examples show no fault")
	case errors.Is(err, verify.ErrUnfit):
		return fmt.Errorf("%w; nothing was changed: 'diarchy plugin verify %s' shows more, and --skip-verify leaves this check out", err, c.Source)
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		c.Say("not verified, because its examples take more than %s on this computer", limit)
	default:
		why, _, _ := strings.Cut(err.Error(), "\n")
		c.Say("not verified on this computer: %.300s", why)
	}
	return nil
}

func (c Check) runExamples(ctx context.Context) error {
	file, offset, err := c.Build.FileFor(programs.ThisSystem)
	if err != nil {
		return fmt.Errorf("the build is for %s, and this is %s", strings.Join(c.Build.Systems(), ", "), programs.ThisSystem)
	}
	interpreter, err := c.Interpreter(ctx, c.Build.Language)
	if err != nil {
		return err
	}
	dir, err := shorttemp.Mkdir("dv-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	spec := plugins.Spec{Name: "build", Path: filepath.Join(dir, "build"), SHA256: file.SHA256, Interpreter: interpreter}
	if err := os.WriteFile(spec.Path, c.Content[offset:][:file.Bytes], 0o700); err != nil {
		return err
	}
	return verify.Short(ctx, spec, filepath.Join(dir, "run"))
}
