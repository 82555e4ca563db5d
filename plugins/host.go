package plugins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/internal/launch"
	"github.com/diarchy/diarchy/plugins/internal/oom"
)

// Options configure a Host.
type Options struct {
	// RunDir is the directory for copies of programs and for sockets. The host creates
	// it if there are plugins, and removes what earlier hosts left in it. While
	// its disk is full, the host uses the system's temporary directory.
	RunDir string
	// Specs lists the plugins that this node may run.
	Specs []Spec
	// Logger receives the plugins' output and the host's own messages; nil discards
	// them.
	Logger *slog.Logger
	// StartTimeout is the time limit for a start, from exec to the first connection; 0
	// means 30 s. It does not include the wait for other starts, and doubles after a timeout, up to eight times as long.
	StartTimeout time.Duration
	// GRPCOnly sends batches over gRPC even if the plugin supports the lane, a faster
	// connection for batches. It is meant for measurements that compare gRPC with the lane.
	GRPCOnly bool
	// noGroups turns off Linux control groups (cgroups). RLIMIT_DATA then enforces
	// Limits.MemoryBytes.
	noGroups bool
}

const startTimeout = 30 * time.Second

// A Host runs plugins. Its methods are safe for concurrent use.
type Host struct {
	options Options
	log     *slog.Logger
	places  *places
	linger  time.Duration
	oom     oom.Killer
	starts  *startQueue

	staging sync.Mutex // held while a program is being copied

	mu      sync.Mutex
	index   index             // replaced as a whole, never modified
	staged  map[string]staged // by Spec.ID
	given   map[string]int    // how many hold each copy of Start, by its checksum
	running map[*process]struct{}
	started int
	closed  bool
}

// New makes a host. It checks the specs, but not the files that they name: [Verify] and
// [Host.Factory] check the files.
func New(o Options) (*Host, error) {
	x, err := newIndex(slices.Clone(o.Specs))
	if err != nil {
		return nil, err
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.StartTimeout = cmp.Or(o.StartTimeout, startTimeout)
	h := &Host{options: o, log: o.Logger, index: x, staged: map[string]staged{}, given: map[string]int{}, linger: copyLinger, running: map[*process]struct{}{}}
	h.starts = newStartQueue(min(runtime.GOMAXPROCS(0), runtime.NumCPU()), o.StartTimeout)
	h.places = newPlaces(o.RunDir, h.log)
	h.places.removeAbandoned()
	if err := h.admit(x.specs); err != nil {
		return nil, errors.Join(err, h.places.close())
	}
	return h, nil
}

// Check returns the error that New would return. It changes nothing on disk.
func Check(o Options) error {
	x, err := newIndex(slices.Clone(o.Specs))
	if err != nil || len(x.specs) == 0 {
		return err
	}
	base, err := checkRunDir(o.RunDir)
	if err != nil {
		return err
	}
	for _, s := range x.specs {
		account, err := accountOf(s.User)
		if err == nil && account != nil {
			err = checkAccess(account, base)
		}
		if err != nil {
			return &Error{Plugin: s.ID(), Err: err}
		}
	}
	return nil
}

// admit creates the run directory when the first plugin is configured. If a plugin has its
// own account (Spec.User), admit lets this account enter the directory.
func (h *Host) admit(specs []Spec) error {
	for _, s := range specs {
		if err := h.places.use(s, 0, func(string) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

func (h *Host) plugins() index {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.index
}

// Add configures further plugins and returns them. It skips plugins whose ID is already
// configured.
func (h *Host) Add(specs []Spec) (added []Spec, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range specs {
		if h.index.byID[s.ID()] == nil {
			added = append(added, s)
		}
	}
	x, err := newIndex(slices.Concat(h.index.specs, added))
	if err != nil {
		return nil, err
	}
	if len(added) > 0 {
		if err := h.admit(added); err != nil {
			return nil, err
		}
	}
	h.index = x
	return added, nil
}

// Factory is FactoryFor without a group.
func (h *Host) Factory(name string) (fsm.Factory, error) { return h.FactoryFor(name, "") }

// FactoryFor returns a factory for machines of the given plugin ("NAME" or "NAME@VERSION").
// Each machine runs in its own process. The group's name appears only in logs and in
// Status.
//
// FactoryFor checks and copies the program. If that fails, it returns an *Error. The
// factory returns an *Error if the process cannot be started. A machine that is lost
// later returns errors that wrap fsm.ErrLost and give the reason.
func (h *Host) FactoryFor(name, group string) (fsm.Factory, error) {
	s, err := h.plugins().find(name)
	if err != nil {
		return nil, err
	}
	if _, err := h.program(s); err != nil {
		return nil, err
	}
	return func(ctx context.Context) (fsm.Machine, error) { return h.start(ctx, s, group) }, nil
}

// program returns the checked copy of s's program. The first call makes this copy.
func (h *Host) program(s Spec) (staged, error) {
	h.staging.Lock()
	defer h.staging.Unlock()
	h.mu.Lock()
	have, ok := h.staged[s.ID()]
	closed := h.closed
	h.mu.Unlock()
	if closed {
		return staged{}, &Error{Plugin: s.ID(), Err: errHostClosed}
	}
	if ok {
		if _, err := os.Lstat(have.path); err == nil {
			return have, nil
		}
	}
	var made staged
	err := h.places.use(s, 0, func(dir string) (err error) {
		made, err = stage(s, dir)
		return err
	})
	if err != nil {
		return staged{}, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.staged[s.ID()] = made
	return made, nil
}

var errHostClosed = errors.New("the plugin host is closed")

func (h *Host) start(ctx context.Context, s Spec, group string) (fsm.Machine, error) {
	program, err := h.program(s)
	if err != nil {
		return nil, err
	}
	if own := launch.From(ctx); own != nil {
		s.Launch = own
	}
	p, err := h.prepare(s, group, program)
	if err != nil {
		return nil, &Error{Plugin: s.ID(), Err: err}
	}
	if err := p.start(ctx, stateDirsOf(ctx)); err != nil {
		return nil, err
	}
	return &instance{Client: p.machine, process: p, filesSHA256: program.filesSHA256}, nil
}

// prepare registers a process before its start, so that Close can find it.
func (h *Host) prepare(s Spec, group string, program staged) (*process, error) {
	account, err := accountOf(s.User)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return nil, errHostClosed
	}
	name := "s" + strconv.Itoa(h.started)
	var dir string
	err = h.places.use(s, roomForProcess(program), func(in string) error {
		dir = filepath.Join(in, name)
		return os.Mkdir(dir, 0o700)
	})
	if err != nil {
		return nil, err
	}
	if account != nil {
		if err := setOwner(dir, account); err != nil {
			return nil, errors.Join(err, os.Remove(dir))
		}
	}
	h.started++
	p := newProcess(h, s, group, program, dir)
	p.child.account = account
	if s.Limits.MemoryBytes != 0 {
		p.child.memory = h.memoryGroup(p.log, filepath.Base(filepath.Dir(dir))+name, s.Limits.MemoryBytes)
	}
	h.running[p] = struct{}{}
	return p, nil
}

// roomForProcess estimates the disk space for a process's directory. A program in Python may unpack its packages there.
func roomForProcess(program staged) uint64 {
	const sockets, unpackedPerByte = 1 << 20, 4
	info, err := os.Stat(program.path)
	if err != nil {
		return sockets
	}
	return sockets + unpackedPerByte*uint64(info.Size())
}

// memoryGroup creates a control group for a process. If that fails, it logs a warning and
// returns nil. RLIMIT_DATA then limits the memory.
func (h *Host) memoryGroup(log *slog.Logger, name string, bytesMax int64) *memoryGroup {
	err := errors.New("control groups are disabled")
	if !h.options.noGroups {
		var g *memoryGroup
		if g, err = newMemoryGroup(name, bytesMax); err == nil {
			return g
		}
	}
	log.Warn("no control group limits the plugin's memory: the limit applies to the data of each process, without the files that it maps", "because", err)
	return nil
}

func (h *Host) unregister(p *process) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.running, p)
}

// A Process describes a running plugin process.
type Process struct {
	// Name and Version come from the Spec, Group from FactoryFor.
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	Group   string `json:"group,omitempty"`
	PID     int    `json:"pid"`
	// SHA256 is the checksum of the copy that runs.
	SHA256  string    `json:"sha256"`
	Started time.Time `json:"started"`
	// Machine is what the machine's Open returned, nil before Open has returned.
	Machine *fsm.Opened `json:"machine,omitempty"`
}

// Status lists the running processes by name, oldest first.
func (h *Host) Status() []Process {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := []Process{}
	for p := range h.running {
		pid, err := strconv.Atoi(p.child.ID())
		select {
		case <-p.child.done:
			continue
		default:
		}
		if err != nil || p.isReader.Load() {
			continue // not started yet, or no machine of its own
		}
		list = append(list, Process{
			Name: p.spec.Name, Version: p.spec.Version, Group: p.group, PID: pid,
			SHA256: p.sha256, Started: p.started, Machine: p.opened.Load(),
		})
	}
	slices.SortFunc(list, func(a, b Process) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), a.Started.Compare(b.Started), cmp.Compare(a.PID, b.PID))
	})
	return list
}

// Info describes a configured plugin.
type Info struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	Path    string `json:"path"`
	// Pinned reports whether the configuration contains the program's checksum. SHA256
	// is the checksum of the copy that runs or would run. If it is empty, Problem gives
	// the reason.
	Pinned  bool      `json:"pinned"`
	SHA256  string    `json:"sha256,omitempty"`
	Problem string    `json:"problem,omitempty"`
	Running []Process `json:"running"`
}

// List describes every configured plugin. It reads and hashes the program of a plugin
// that has not run yet.
func (h *Host) List() []Info {
	running := h.Status()
	list := []Info{}
	for _, s := range h.plugins().specs {
		i := Info{Name: s.Name, Version: s.Version, Path: s.Path, Pinned: s.SHA256 != "", Running: []Process{}}
		h.mu.Lock()
		i.SHA256 = h.staged[s.ID()].sha256
		h.mu.Unlock()
		if i.SHA256 == "" {
			sum, err := Verify(s)
			if i.SHA256 = sum; err != nil {
				i.Problem = err.Error()
			}
		}
		for _, p := range running {
			if p.Name == s.Name && p.Version == s.Version {
				i.Running = append(i.Running, p)
			}
		}
		list = append(list, i)
	}
	return list
}

// Close kills all plugin processes, waits for their end and removes the copies.
// Machines still in use are lost, so close them first.
func (h *Host) Close() error {
	h.mu.Lock()
	if h.closed {
		h.mu.Unlock()
		return nil
	}
	h.closed = true
	h.starts.close()
	running := slices.Collect(maps.Keys(h.running))
	h.mu.Unlock()
	var all sync.WaitGroup
	for _, p := range running {
		all.Go(func() { p.stop(false) })
	}
	all.Wait()
	if err := h.places.close(); err != nil {
		return fmt.Errorf("plugin host: %w", err)
	}
	return nil
}
