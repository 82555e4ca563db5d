package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/storage"
)

// describeHost describes the computer and the disk that dir is on.
func describeHost(ctx context.Context, dir string) (Host, error) {
	h := Host{OS: runtime.GOOS + "/" + runtime.GOARCH, Cores: runtime.NumCPU(), Go: runtime.Version(), CPU: runtime.GOARCH}
	if model := fieldOf("/proc/cpuinfo", "model name"); model != "" {
		h.CPU = model
	}
	if kb, err := strconv.ParseUint(strings.TrimSuffix(fieldOf("/proc/meminfo", "MemTotal"), " kB"), 10, 64); err == nil {
		h.MemoryBytes = kb << 10
	}
	if release, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		h.Kernel = strings.TrimSpace(string(release))
	}
	if os, err := os.ReadFile("/etc/os-release"); err == nil {
		for line := range strings.Lines(string(os)) {
			if name, ok := strings.CutPrefix(line, "PRETTY_NAME="); ok {
				h.OS = strings.Trim(strings.TrimSpace(name), `"`) + ", " + runtime.GOARCH
			}
		}
	}
	h.Filesystem = filesystemOf(dir)
	h.Busy = busyNow(ctx)
	appends, err := measureSyncs(ctx, dir, fsyncBytes)
	if err != nil {
		return h, err
	}
	h.FsyncP50us, h.FsyncP99us = appends[len(appends)/2], appends[len(appends)*99/100]
	inPlace, err := measureSyncs(ctx, dir, 0)
	if err != nil {
		return h, err
	}
	h.FastestSyncUS = min(inPlace[0], appends[0])
	return h, nil
}

// fieldOf returns the first value of a name in a file of "name : value" lines.
func fieldOf(path, name string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == name {
			return strings.TrimSpace(v)
		}
	}
	return ""
}

// filesystemOf returns the type of the file system that dir is on. If several mount points
// contain dir, dir is on the one with the longest path.
func filesystemOf(dir string) string {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return ""
	}
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return ""
	}
	kind, longest := "", -1
	for line := range strings.Lines(string(mounts)) {
		f := strings.Fields(line)
		if len(f) < 3 || len(f[1]) < longest {
			continue
		}
		if rel, err := filepath.Rel(f[1], dir); err == nil && rel != ".." && !strings.HasPrefix(rel, "../") {
			kind, longest = f[2], len(f[1])
		}
	}
	return kind
}

// busyNow returns the share of all cores that is in use while this program only waits.
func busyNow(ctx context.Context) float64 {
	idle1, all1, ok1 := cpuTimes()
	notify.Sleep(ctx, 300*time.Millisecond)
	idle2, all2, ok2 := cpuTimes()
	if !ok1 || !ok2 || all2 <= all1 {
		return 0
	}
	return 1 - min(1, (idle2-idle1)/(all2-all1))
}

// cpuTimes returns two sums over all cores: the time spent idle or waiting for a disk, and the
// total time.
func cpuTimes() (idle, all float64, ok bool) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, false
	}
	first, _, _ := strings.Cut(string(text), "\n")
	for i, f := range strings.Fields(first) {
		v, err := strconv.ParseFloat(f, 64)
		if i == 0 || i > 8 { // the first field is the name; guest times are included in user time
			continue
		}
		if err != nil {
			return 0, 0, false
		}
		if all += v; i == 4 || i == 5 {
			idle += v
		}
	}
	return idle, all, all > 0
}

const (
	fsyncTries = 400
	fsyncBytes = 4096
)

// measureSyncs writes and syncs blocks, each "step" bytes after the one before. It returns the
// times in microseconds, sorted.
func measureSyncs(ctx context.Context, dir string, step int64) (took []float64, err error) {
	name := filepath.Join(dir, "fsync")
	f, err := storage.OS.OpenFile(name, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, fmt.Errorf("measure the disk: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(name)) }()
	block := make([]byte, fsyncBytes)
	for i := int64(0); i < fsyncTries && ctx.Err() == nil; i++ {
		began := time.Now()
		if _, err = f.WriteAt(block, i*step); err == nil {
			err = f.Sync()
		}
		if err != nil {
			return nil, fmt.Errorf("measure the disk: %w", err)
		}
		took = append(took, float64(time.Since(began).Nanoseconds())/1e3)
	}
	if len(took) == 0 {
		return nil, ctx.Err()
	}
	slices.Sort(took)
	return took, nil
}
