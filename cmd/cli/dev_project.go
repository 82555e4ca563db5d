package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/plugins"
)

// devProject returns how a run follows the plugin's files. Each build replaces the program of the first.
func devProject(r *dev.Run, c devChoice, spec plugins.Spec) (*dev.Project, error) {
	program := spec.Path
	source, err := filepath.Abs(c.plugin)
	p, dir := &dev.Project{Paths: []string{source}, Afresh: make(chan struct{}, 1)}, source
	if info, err := os.Stat(source); err == nil && !info.IsDir() {
		dir = filepath.Dir(source)
	}
	for _, name := range c.files {
		p.Paths = append(p.Paths, filepath.Join(dir, name))
	}
	p.Examples = func(ctx context.Context) (commands, queries [][]byte, mute, broken error) {
		commands, queries, mute = devExamples(ctx, spec)
		if e, ok := errors.AsType[*plugins.Error](mute); ok {
			broken = e.Err
		}
		return commands, queries, mute, broken
	}
	language, isInterpreted := languageOf(source)
	interpreter := "" // kept, because looking for it takes a good part of an upgrade's time
	p.Build = func(ctx context.Context) (_ string, err error) {
		if isInterpreted && interpreter == "" {
			interpreter, err = language.interpreter(ctx)
		}
		switch {
		case err != nil:
		case isInterpreted:
			_, err = language.build(ctx, source, interpreter, program)
		default:
			_, err = programAt(ctx, r.Out, source, filepath.Dir(program))
		}
		if err == nil {
			err = placeFiles(source, program, c.files)
		}
		if err != nil {
			return "", err
		}
		return r.Builds.Add(r.Machine, program, c.files)
	}
	return p, err
}

// listenForKey lets a key start the project's groups afresh, if the input is a terminal.
func listenForKey(in io.Reader, r *dev.Run) (stop func()) {
	if stop = readKeys(in); stop == nil {
		return func() {}
	}
	r.Project.HasKey = true
	go followKeys(in, r)
	return stop
}

// followKeys asks before it empties groups whose data the user has chosen to keep.
func followKeys(in io.Reader, r *dev.Run) {
	hasAsked := false
	for typed := make([]byte, 64); ; {
		n, err := in.Read(typed)
		if err != nil {
			return
		}
		key := string(typed[:n]) // more than one byte at a time is pasted text, or an arrow key
		switch {
		case hasAsked && key == "y", !r.Keep && key == string(dev.AfreshKey):
			notify.Poke(r.Project.Afresh)
		case key == string(dev.AfreshKey):
			fmt.Fprintf(r.Out, "That deletes the groups' data in %s. Press y to do it, or another key to keep it.\n", r.Dir)
		}
		hasAsked = r.Keep && key == string(dev.AfreshKey)
	}
}
