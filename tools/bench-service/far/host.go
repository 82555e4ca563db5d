//go:build linux

package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// timeOfSync returns the median time to overwrite a block and sync it.
func timeOfSync(dir string) (time.Duration, error) {
	f, err := os.Create(filepath.Join(dir, "sync"))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	block, took := make([]byte, 4096), make([]time.Duration, 101)
	for i := range took {
		begin := time.Now()
		_, err := f.WriteAt(block, 0)
		if err := errors.Join(err, unix.Fdatasync(int(f.Fd()))); err != nil {
			return 0, err
		}
		took[i] = time.Since(begin)
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}

func congestionControl() string {
	name, err := os.ReadFile("/proc/sys/net/ipv4/tcp_congestion_control")
	if err != nil {
		return "unknown congestion control"
	}
	return strings.TrimSpace(string(name))
}

// processors has the ticks of all processors since the start of the computer.
type processors struct{ all, stolen float64 }

func readProcessors() (p processors) {
	text, _ := os.ReadFile("/proc/stat")
	fields := strings.Fields(string(text))
	for i := 1; i <= 8 && i < len(fields); i++ { // the eighth number is the steal time
		p.stolen, _ = strconv.ParseFloat(fields[i], 64)
		p.all += p.stolen
	}
	return p
}

// stolenSince returns the percentage of time in which the hypervisor ran something else.
func (p processors) stolenSince(before processors) float64 {
	return 100 * (p.stolen - before.stolen) / max(1, p.all-before.all)
}
