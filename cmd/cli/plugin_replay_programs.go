package cli

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/plugins"
)

// replayPrograms starts the programs of 'plugin replay'.
type replayPrograms struct {
	flags  *pluginFlags
	args   []string
	dir    string
	output io.Writer // gets what the plugins print
	hosts  []*plugins.Host
	// debugging is nil without --debug and --attach.
	debugging *debugging
}

// choice returns the program at a path for all of the group's machines, except for those that have another.
func (p *replayPrograms) choice(ctx context.Context, path string, others map[string]string) (replay.Program, error) {
	var usual fsm.Factory
	var err error
	followsGroup := service.IsDeployed(path) && !strings.Contains(path, "/")
	if !followsGroup {
		if usual, err = p.factory(ctx, path); err != nil {
			return nil, err
		}
	}
	factories := map[string]fsm.Factory{}
	for machine, path := range others {
		if factories[machine], err = p.factory(ctx, path); err != nil {
			return nil, fmt.Errorf("--machine %s: %w", machine, err)
		}
	}
	return func(machine string) (_ fsm.Factory, err error) {
		switch {
		case factories[machine] != nil:
		case !followsGroup:
			return usual, nil
		case service.IsDeployed(machine):
			factories[machine], err = p.factory(ctx, path+"/"+buildName(machine))
		default:
			err = fmt.Errorf("%s was not deployed: give its program with --machine", machine)
		}
		return factories[machine], err
	}, nil
}

// factory builds a program if it is a project, and returns what starts it.
func (p *replayPrograms) factory(ctx context.Context, path string) (fsm.Factory, error) {
	if name, ok := strings.CutPrefix(path, "builtin:"); ok {
		if builtins[name] == nil {
			return nil, usagef("there is no machine %s: the built-in ones are %s", path, strings.Join(slices.Sorted(maps.Keys(builtins)), ", "))
		}
		return builtins[name], nil
	}
	dir := filepath.Join(p.dir, fmt.Sprint(len(p.hosts)))
	spec, err := p.flags.spec(ctx, path, p.args, dir+"-built")
	if err != nil {
		return nil, err
	}
	host, err := plugins.New(plugins.Options{RunDir: dir, Specs: []plugins.Spec{spec}, Logger: slog.New(pluginOutput{p.output})})
	if err != nil {
		return nil, err
	}
	p.hosts = append(p.hosts, host)
	return host.Factory(spec.Name)
}

func (p *replayPrograms) close() {
	for _, h := range p.hosts {
		_ = h.Close() // its directory is removed anyway
	}
}

// pluginOutput is a slog.Handler that writes what a plugin prints as plain lines, and drops its host's messages.
type pluginOutput struct{ w io.Writer }

func (pluginOutput) Enabled(context.Context, slog.Level) bool { return true }
func (o pluginOutput) WithAttrs([]slog.Attr) slog.Handler     { return o }
func (o pluginOutput) WithGroup(string) slog.Handler          { return o }

func (o pluginOutput) Handle(_ context.Context, r slog.Record) (err error) {
	text, printed := r.Message, false
	for a := range r.Attrs {
		switch a.Key {
		case "stream":
			printed = true
		case "stack":
			text = strings.TrimSpace(a.Value.String())
		default:
			text += " " + a.String()
		}
	}
	if printed {
		_, err = fmt.Fprintln(o.w, text)
	}
	return err
}
