package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/plugins"
)

// deployedSpec fetches deployed:GROUP, or deployed:GROUP/BUILD, into a directory. The cluster is not trusted:
// the user's own file of signers must allow the program.
func (f *pluginFlags) deployedSpec(ctx context.Context, path, dir string) (s plugins.Spec, err error) {
	if f.signers == "" {
		return s, usagef("%s runs code from the cluster on this computer: name the keys that you trust with --signers FILE", path)
	}
	signers, err := programs.ReadSigners(f.signers)
	if err != nil {
		return s, fmt.Errorf("--signers: %w", err)
	}
	b, err := f.fetch(ctx, path)
	if err != nil {
		return s, err
	}
	if err := signers.Check(b.Head); err != nil {
		return s, fmt.Errorf("%s was not run: %w", b.Machine(), err)
	}
	file, _, err := b.FileFor(programs.ThisSystem)
	if err != nil {
		return s, err
	}
	s = plugins.Spec{Name: b.Name, Path: filepath.Join(dir, b.Name), SHA256: file.SHA256}
	for _, language := range interpretedLanguages {
		if language.name == b.Language {
			interpreter, err := language.interpreter(ctx)
			if err != nil {
				return s, err
			}
			s.Interpreter = programs.Command(b.Language, interpreter)
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return s, err
	}
	out, err := os.OpenFile(s.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return s, err
	}
	return s, errors.Join(b.Extract(out, programs.ThisSystem), out.Close())
}

func (f *pluginFlags) fetch(ctx context.Context, path string) (b programs.Bundle, err error) {
	group, build, named := strings.Cut(strings.TrimPrefix(path, service.DeployedPrefix), "/")
	if f.archived != nil && named && group == f.archived.Name {
		return archivedProgram(ctx, f.archived, machineOfBuild(build))
	}
	t, err := targetOf(f.cmd)
	if err != nil {
		return b, err
	}
	defer t.Close()
	if err := t.connect(ctx, f.cmd); err != nil {
		return b, err
	}
	if !named {
		asking, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		list, err := t.Group(group).Programs(asking)
		if err != nil {
			return b, err
		}
		if build = list.Machine; !service.IsDeployed(build) {
			return b, fmt.Errorf("there is no group %s that runs a deployed program", group)
		}
	}
	return t.fetchProgram(ctx, group, machineOfBuild(build))
}
