package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
)

const (
	// memoryCommands is the smallest number of commands with which growth is visible.
	memoryCommands = 10_000
	// growthFloor is the growth that is always allowed.
	growthFloor = 4 << 20
	// statePrice is how many bytes of memory one byte of a snapshot may need.
	statePrice = 16
	// memoryFileKey is the variable that names the file in which a plugin may report its memory.
	memoryFileKey = "DIARCHY_MEMORY_FILE"
)

// A size is a machine's memory use at one moment.
type size struct {
	memory   int64
	kind     string // "resident", or "in use" if the plugin has reported it
	snapshot int64  // -1 if the machine has no snapshots
}

// checkMemory measures a process after half of the commands, after three quarters and at
// the end. The first measurement comes so late because every process grows at the
// beginning, even if the machine keeps nothing.
func checkMemory(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	if len(list) < memoryCommands {
		return "", fmt.Errorf("%w: it takes %d commands to tell", fsmtest.ErrNotApplicable, memoryCommands)
	}
	m, err := v.processes.startOpened(ctx, frugal)
	if err != nil {
		return "", err
	}
	defer m.Close()
	var sizes []size
	looks := []int{len(list) / 2, len(list) * 3 / 4, len(list)}
	done := 0
	err = feed(ctx, m, list, func(results []fsm.Result) error {
		if done += len(results); done < looks[len(sizes)] {
			return nil
		}
		s, err := sizeOf(ctx, m, m.opened.Process.PID, v.processes.memoryFile())
		sizes = append(sizes, s)
		return err
	})
	if err != nil {
		return "", err
	}
	return checkGrowth(sizes, len(list)-len(list)/2)
}

// checkGrowth decides whether a process has grown too much during the last commands.
func checkGrowth(sizes []size, commands int) (string, error) {
	first, middle, last := sizes[0], sizes[1], sizes[2]
	grown, state := last.memory-first.memory, last.snapshot-first.snapshot
	told := fmt.Sprintf("%s %s, %+d bytes a command", bytesize.Format(last.memory), last.kind, grown/int64(commands))
	steady := middle.memory-first.memory > grown/4 && last.memory-middle.memory > grown/4
	switch {
	case grown < growthFloor || !steady:
		return told, nil
	case last.snapshot < 0:
		return told + "; whether this is the state is unknown without a snapshot", nil
	case grown > statePrice*state:
		return "", fmt.Errorf("during the last %d commands the process grew by %s, to %s, but its snapshot by only %d bytes: the machine keeps something that is not part of its state",
			commands, bytesize.Format(grown), bytesize.Format(last.memory), state)
	}
	return told + ", and its state grows, too", nil
}

func sizeOf(ctx context.Context, m fsm.Machine, pid int, memoryFile string) (size, error) {
	s := size{kind: "resident", snapshot: -1}
	b, err := snapshotOf(ctx, m)
	if err == nil {
		s.snapshot = int64(len(b))
	} else if !errors.Is(err, fsm.ErrUnsupported) {
		return s, err
	}
	if text, err := os.ReadFile(memoryFile); err == nil {
		s.kind = "in use"
		if s.memory, err = strconv.ParseInt(string(bytes.TrimSpace(text)), 10, 64); err != nil {
			return s, fmt.Errorf("the plugin has written %.40q to %s: expected a number of bytes", text, memoryFileKey)
		}
		return s, nil
	}
	s.memory, err = resident(pid)
	return s, err
}

// resident reads the memory use of a process from /proc.
func resident(pid int) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, fmt.Errorf("%w: this system does not provide a process's memory use in /proc", fsmtest.ErrNotApplicable)
	}
	fields := bytes.Fields(b) // in pages: size, resident, …
	if len(fields) < 2 {
		return 0, fmt.Errorf("/proc/%d/statm holds %q", pid, b)
	}
	pages, err := strconv.ParseInt(string(fields[1]), 10, 64)
	return pages * int64(os.Getpagesize()), err
}
