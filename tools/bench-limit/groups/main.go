// Command groups spreads the same callers over more and more groups, on Diarchy's engines and on dragonboat. The three
// nodes are in one process, on one disk, with default settings. Each caller writes through its group's leader, and waits for
// the result. With -iops it instead sends a fixed load to three processes whose disks are throttled.
//
//	go run ./groups
//	go run ./groups -systems vsr -groups 128 -cpuprofile cpu.prof
//	go run ./groups -iops 100 -groups 30 -length 10m -diarchy ../../bin/diarchy
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/storage"
)

type settings struct {
	systems, groups string
	callers         int
	length          time.Duration
	dir             string
	profile         string
	iops, rate      int
	diarchy         string
}

func main() {
	var s settings
	flag.StringVar(&s.systems, "systems", "vsr,raft,dragonboat", "what to measure")
	flag.StringVar(&s.groups, "groups", "1,16,128", "numbers of groups")
	flag.IntVar(&s.callers, "callers", 256, "callers in all")
	flag.DurationVar(&s.length, "length", 20*time.Second, "time of each measurement")
	flag.StringVar(&s.dir, "dir", "", "where the data goes; dragonboat needs tens of GB")
	flag.StringVar(&s.profile, "cpuprofile", "", "file for the CPU profile of a single measurement")
	flag.IntVar(&s.iops, "iops", 0, "syncs a second that each node's disk allows")
	flag.IntVar(&s.rate, "rate", 150, "with -iops: writes a second in all")
	flag.StringVar(&s.diarchy, "diarchy", "diarchy", "with -iops: the program")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := s.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "groups:", err)
		os.Exit(1)
	}
}

// run gives each measurement a process and a directory of its own.
func (s *settings) run(ctx context.Context) error {
	if os.Getenv(childVariable) != "" {
		return s.measure(ctx)
	}
	for groups := range strings.SplitSeq(s.groups, ",") {
		for system := range strings.SplitSeq(s.systems, ",") {
			if system == "dragonboat" && s.iops > 0 {
				continue
			}
			if err := s.runChild(ctx, system, groups); err != nil {
				return fmt.Errorf("%s with %s groups: %w", system, groups, err)
			}
		}
	}
	return nil
}

const childVariable = "BENCH_GROUPS_CHILD"

func (s *settings) runChild(ctx context.Context, system, groups string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.dir, "bench-groups-")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go watchDisk(ctx, dir, cancel)
	child := exec.CommandContext(ctx, self, append(os.Args[1:len(os.Args):len(os.Args)], "-systems", system, "-groups", groups, "-dir", dir)...)
	child.Env, child.Stdout, child.Stderr = append(os.Environ(), childVariable+"=1"), os.Stdout, os.Stderr
	child.Cancel = func() error { return child.Process.Signal(os.Interrupt) }
	return errors.Join(child.Run(), context.Cause(ctx), os.RemoveAll(dir))
}

// watchDisk ends a measurement before it fills the disk.
func watchDisk(ctx context.Context, dir string, cancel func(error)) {
	const reserve = 4 << 30
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		if free, _, known := storage.OS.Free(dir); known && free < reserve {
			cancel(errors.New("the disk has less than 4 GiB left: choose another -dir, or a shorter -length"))
		}
	}
}

func (s *settings) measure(ctx context.Context) error {
	groups, err := strconv.Atoi(s.groups)
	if err != nil || groups < 1 {
		return fmt.Errorf("-groups: %q is not a number from 1 on", s.groups)
	}
	var result string
	if s.iops > 0 {
		result, err = s.measureThrottled(ctx, groups)
	} else {
		result, err = s.measureClosedLoop(ctx, groups)
	}
	if err == nil {
		fmt.Printf("%-10s %4d groups  %s\n", s.systems, groups, result)
	}
	return err
}
