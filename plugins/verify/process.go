package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
	"github.com/diarchy/diarchy/internal/machine/crowd"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/internal/launch"
)

// A place selects the surroundings of a process.
type place string

const (
	placeA place = "A"
	placeB place = "B"
	// plain has the environment that the plugin's author configured.
	plain place = "plain"
	// frugal is for measuring memory: Go's garbage collector runs often.
	frugal place = "frugal"
)

// processes starts processes of the plugin.
type processes struct {
	host     *plugins.Host
	factory  fsm.Factory
	sha256   string
	language *language
	seed     uint64
	// disk contains a directory for each machine's data. dirs contains the working
	// directories of the processes.
	disk, dirs string
	opened     atomic.Int64
	dropped    dropListener
	guard      atomic.Pointer[memoryGuard] // nil outside guardMemory

	// aspects lists what differs between processes at placeA and processes at placeB. The field
	// "alike" describes what could not be made different.
	aspects []aspect
	alike   []string
	// If "only" is set, the processes differ in just one aspect, to find out whether that
	// aspect changes the machine's results.
	only *experiment
}

func newProcesses(o Options, inSource []string) (*processes, error) {
	sum, err := plugins.Verify(o.Plugin)
	if err != nil {
		return nil, err
	}
	p := &processes{disk: filepath.Join(o.RunDir, "disk"), dirs: filepath.Join(o.RunDir, "dirs"), sha256: sum, seed: o.Seed}
	p.language = languageOf(o.Plugin.Path)
	for _, a := range aspects(inSource) {
		_, unknown := time.LoadLocation("Pacific/Kiritimati")
		switch key, fixed := a.setBy(o.Plugin.Env), a.setBy(p.language.fixed); {
		case fixed != "":
			p.alike = append(p.alike, fmt.Sprintf("%s: the plugin sets it itself, on nodes too", fixed))
		case a.isClock() && p.language == inPython && !bytes.Contains(pythonGuard(o.Plugin.Path), []byte(pythonClockKey)):
			p.alike = append(p.alike, "the clock: the plugin's package diarchy is too old; delete the project's copy of it")
		case key != "":
			p.alike = append(p.alike, fmt.Sprintf("%s: the plugin's environment sets %s", a.cause, key))
		case a.cause == timeZone && unknown != nil:
			p.alike = append(p.alike, "the time zone: this computer has no time zone data (Debian: tzdata)")
		default:
			p.aspects = append(p.aspects, a)
		}
	}
	if !movesClocks {
		p.alike = append(p.alike, "the clock, the host's name, the network and the host's files: not supported on this system")
	}
	spec := o.Plugin
	spec.SHA256 = sum // all processes run the same program, even if the file changes
	p.host, err = plugins.New(plugins.Options{RunDir: filepath.Join(o.RunDir, "run"), Logger: p.dropped.beside(o.Logger), Specs: []plugins.Spec{spec}})
	if err != nil {
		return nil, err
	}
	if err = os.MkdirAll(p.dirs, 0o700); err == nil {
		p.factory, err = p.host.Factory(spec.Name)
	}
	if err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// launch starts a process in the given surroundings. It passes over the shell that starts some interpreters, because
// a program that the shell executes gets the real clock back.
func (p *processes) launch(cmd *exec.Cmd, s surroundings) error {
	if c := shebang.Of(cmd.Path); c.ThroughShell {
		cmd.Path, cmd.Args = c.Interpreter, slices.Concat([]string{c.Interpreter}, c.Args, []string{cmd.Path}, cmd.Args[1:])
	}
	if p.language == inPython && s.clock != (clock{}) {
		cmd.Env, s.clock = append(slices.Clip(cmd.Env), pythonClockKey+"="+s.clock.String()), clock{}
	}
	err := s.launch(cmd)
	if g := p.guard.Load(); g != nil && err == nil {
		go g.watch(cmd.Process)
	}
	return err
}

func (p *processes) close() { _ = p.host.Close() } // the caller removes RunDir

// alternating returns a factory whose machines run alternately at placeA and placeB.
func (p *processes) alternating() fsm.Factory {
	var made atomic.Int64
	return func(ctx context.Context) (fsm.Machine, error) {
		where := placeA
		if made.Add(1)%2 == 0 {
			where = placeB
		}
		return p.start(ctx, where)
	}
}

// start starts a process in the surroundings of a place. Its readers get the same.
func (p *processes) start(ctx context.Context, where place) (fsm.Machine, error) {
	s, err := p.surroundingsOf(where)
	if err != nil {
		return nil, noVerdict(err)
	}
	m, err := p.factory(launch.With(ctx, func(cmd *exec.Cmd) error { return p.launch(cmd, s) }))
	if err != nil {
		return nil, noVerdict(err)
	}
	return m, nil
}

// noVerdict marks an error that the machine has not caused, or not for certain.
func noVerdict(err error) error { return fmt.Errorf("%w: %w", fsmtest.ErrNoVerdict, err) }

// memoryFile is where the process at the place "frugal" may report its memory.
func (p *processes) memoryFile() string { return filepath.Join(p.dirs, "memory") }

// surroundingsOf returns the surroundings for a place.
func (p *processes) surroundingsOf(where place) (s surroundings, err error) {
	switch where {
	case frugal:
		s.env = []string{"GOGC=10", memoryFileKey + "=" + p.memoryFile()}
		return s, nil
	case plain:
		return s, nil
	}
	for i, a := range p.aspects {
		differs := where == placeB
		if p.only != nil {
			differs = p.only.usesSecondValue(i, a, where)
		}
		if err := a.set(&s, p, differs); err != nil {
			return s, err
		}
	}
	s.clock.still = p.only != nil && s.clock.at != 0
	return s, nil
}

// settle removes the aspects with which the machine does not start. For example, the machine
// may need a hidden file, or this system may not support the aspect. The test processes also
// execute some commands, so that later processes find the files that an earlier process has
// left behind. settle also removes the clock if a process has not kept the one that it was given.
func (p *processes) settle(ctx context.Context, commands [][]byte) {
	lostClock := false
	starts := func(aspects ...aspect) bool {
		p.aspects = aspects
		for _, where := range []place{placeA, placeB} {
			m, err := p.startOpened(ctx, where)
			if err != nil {
				return false
			}
			lostClock = lostClock || slices.ContainsFunc(aspects, aspect.isClock) && p.language != inPython && !hasOwnClock(m.opened.Process.PID)
			_ = feed(ctx, m, commands, func([]fsm.Result) error { return nil }) // the checks will report errors
			_ = m.Close()
		}
		return true
	}
	defer func() {
		if lostClock {
			p.aspects = slices.DeleteFunc(p.aspects, aspect.isClock)
			p.alike = append(p.alike, "the clock: the plugin starts another program, which gets the real one")
		}
	}()
	all, kept := p.aspects, []aspect{}
	if starts(all...) {
		return
	}
	for _, a := range all {
		if starts(a) {
			kept = append(kept, a)
		} else {
			p.alike = append(p.alike, string(a.cause)+": the machine does not start if it differs")
		}
	}
	if !starts(kept...) {
		p.aspects = nil
		p.alike = append(p.alike, "everything else: the machine does not start if all of it differs")
	}
}

// differed describes what differs between processes at placeA and processes at placeB.
func (p *processes) differed() []string {
	list := []string{}
	for _, a := range p.aspects {
		list = append(list, a.how)
	}
	return list
}

// open opens a machine with a new directory for its data.
func (p *processes) open(ctx context.Context, m fsm.Machine) (fsm.Opened, error) {
	dir := filepath.Join(p.disk, strconv.FormatInt(p.opened.Add(1), 10))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fsm.Opened{}, noVerdict(err)
	}
	return m.Open(fsm.WithDir(ctx, dir))
}

// An openedMachine is a machine with its description, and with the clients that send its commands.
type openedMachine struct {
	fsm.Machine
	opened fsm.Opened
	crowd  crowd.Crowd
}

// startOpened starts a process and opens its machine.
func (p *processes) startOpened(ctx context.Context, where place) (openedMachine, error) {
	m, err := p.start(ctx, where)
	if err != nil {
		return openedMachine{}, err
	}
	opened, err := p.open(ctx, m)
	if err != nil {
		return openedMachine{}, errors.Join(fmt.Errorf("open the machine: %w", err), m.Close())
	}
	return openedMachine{m, opened, crowd.New(opened.Capabilities, p.seed)}, nil
}
