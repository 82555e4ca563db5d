package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm/kv"
)

// A writer stores a command in one group.
type writer func(ctx context.Context, command []byte) error

const (
	valueBytes    = 256
	keysPerCaller = 40
	warmUp        = 3 * time.Second
)

func command(caller, i int) []byte {
	return kv.Put(fmt.Sprintf("%04d-%02d", caller, i%keysPerCaller), make([]byte, valueBytes), 0)
}

// measureClosedLoop leaves the nodes running. They end with the process.
func (s *settings) measureClosedLoop(ctx context.Context, groups int) (string, error) {
	start := startDiarchy
	if s.systems == "dragonboat" {
		start = startDragonboat
	}
	writers, err := start(ctx, s.dir, s.systems, groups)
	if err != nil {
		return "", err
	}
	var done, failed atomic.Int64
	for caller := range s.callers {
		commands := make([][]byte, keysPerCaller)
		for i := range commands {
			commands[i] = command(caller, i)
		}
		go func() {
			for i := 0; ctx.Err() == nil; i++ {
				if writers[caller%groups](ctx, commands[i%keysPerCaller]) == nil {
					done.Add(1)
				} else {
					failed.Add(1)
				}
			}
		}()
	}
	sleep(ctx, warmUp)
	if s.profile != "" {
		f, err := os.Create(s.profile)
		if err != nil {
			return "", err
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return "", err
		}
		defer pprof.StopCPUProfile()
	}
	writes, toDisk, began := done.Load(), diskWrites(), time.Now()
	sleep(ctx, s.length)
	writes, toDisk = done.Load()-writes, diskWrites()-toDisk
	return fmt.Sprintf("%7.0f writes a second, %5.2f disk writes for each, %d failed",
		float64(writes)/time.Since(began).Seconds(), float64(toDisk)/float64(writes), failed.Load()), ctx.Err()
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// diskWrites returns the write requests of all the host's disks, as Linux counts them. It is 0 on other systems.
func diskWrites() (n int64) {
	const writesField = 4
	files, _ := filepath.Glob("/sys/block/[vsn]*/stat")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		if fields := strings.Fields(string(text)); len(fields) > writesField {
			writes, _ := strconv.ParseInt(fields[writesField], 10, 64)
			n += writes
		}
	}
	return n
}

// inParallel calls a function for each number below n, and returns one of its errors.
func inParallel(n int, call func(i int) error) (err error) {
	const atOnce = 8
	errs, slots := make(chan error, n), make(chan struct{}, atOnce)
	for i := range n {
		slots <- struct{}{}
		go func() {
			errs <- call(i)
			<-slots
		}()
	}
	for range n {
		if failed := <-errs; failed != nil {
			err = failed
		}
	}
	return err
}
