package dev

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// subject is one group under test.
type subject struct {
	c     *check
	group Group
	store *store
	// want has the value of the last acknowledged write of each key.
	want    map[string]string
	keys    []string
	version int
	victim  *Node
	failAt  time.Time
	pending pending
	// figures has the measurements. Every subject has the same measurements, in the same
	// order.
	figures []figure
}

// figure is one measurement, which is one cell of the final table.
type figure struct{ what, value string }

func (s *subject) say(format string, args ...any) {
	s.c.say("%s: %s", s.group.Name, fmt.Sprintf(format, args...))
}

func (s *subject) note(value, what string, args ...any) {
	s.figures = append(s.figures, figure{fmt.Sprintf(what, args...), value})
}

func (s *subject) status(ctx context.Context) (*pb.GroupStatusResponse, error) {
	return s.c.r.cluster.Status(ctx, s.group.Name)
}

// write sets the keys, several at a time, and records the acknowledged values.
func (s *subject) write(ctx context.Context, keys []string) error {
	s.version++
	var mu sync.Mutex
	err := each(ctx, keys, func(ctx context.Context, key string) error {
		value := fmt.Sprintf("%s=%d", key, s.version)
		if err := s.store.put(ctx, key, value); err != nil {
			return fmt.Errorf("key %s was not acknowledged: %w", key, err)
		}
		mu.Lock()
		defer mu.Unlock()
		s.want[key] = value
		return nil
	})
	for _, k := range keys {
		if !slices.Contains(s.keys, k) {
			s.keys = append(s.keys, k)
		}
	}
	return err
}

// The function "each" calls f for every key, several at a time, until the first failure.
func each(ctx context.Context, keys []string, f func(context.Context, string) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	work := make(chan string)
	var all sync.WaitGroup
	for range checkClients {
		all.Go(func() {
			for key := range work {
				if err := f(ctx, key); err != nil {
					cancel(err)
				}
			}
		})
	}
feed:
	for _, k := range keys {
		select {
		case work <- k:
		case <-ctx.Done():
			break feed
		}
	}
	close(work)
	all.Wait()
	return context.Cause(ctx)
}

func numbered(prefix string, n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = fmt.Sprintf("check/%s/%04d", prefix, i)
	}
	return out
}

func (s *subject) writeFirst(ctx context.Context) error {
	began := time.Now()
	if err := s.write(ctx, numbered("first", firstKeys)); err != nil {
		return err
	}
	took := rate(firstKeys, time.Since(began))
	s.say("wrote %d keys, each acknowledged: %s", firstKeys, took)
	s.note(took, "%d writes by %d clients", firstKeys, checkClients)
	return nil
}

func rate(n int, d time.Duration) string {
	return fmt.Sprintf("%s, %.0f a second", seconds(d), float64(n)/d.Seconds())
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }

// readAll reads every key with linearizable reads and compares the values with the
// acknowledged ones.
func (s *subject) readAll(ctx context.Context) error {
	began := time.Now()
	var mu sync.Mutex
	var wrong []string
	err := each(ctx, s.keys, func(ctx context.Context, key string) error {
		got, found, err := s.store.get(ctx, key)
		if err != nil {
			return fmt.Errorf("key %s cannot be read: %w", key, err)
		}
		mu.Lock()
		defer mu.Unlock()
		switch want := s.want[key]; {
		case !found:
			wrong = append(wrong, fmt.Sprintf("key %s was acknowledged but is missing", key))
		case got != want:
			wrong = append(wrong, fmt.Sprintf("key %s holds %q, but %q was acknowledged", key, got, want))
		}
		return nil
	})
	if len(wrong) > 0 {
		return fmt.Errorf(mark.Unsafe+"%d of %d reads are wrong: %s", len(wrong), len(s.keys), wrong[0])
	}
	if err != nil {
		return err
	}
	took := rate(len(s.keys), time.Since(began))
	s.say("read %d keys linearizably, all as acknowledged: %s", len(s.keys), took)
	s.note(took, "%d linearizable reads", len(s.keys))
	return nil
}

func (s *subject) killLeader(ctx context.Context) error {
	status, err := s.status(ctx)
	if err != nil {
		return err
	}
	cluster := s.c.r.cluster
	s.victim, err = cluster.Leader(status)
	if err != nil {
		return err
	}
	pid := s.victim.Process().PID()
	s.failAt = time.Now()
	s.victim.Process().Kill()
	s.say("killed the leader %s (process %d, SIGKILL)", s.victim.Name, pid)
	if s.c.r.Break == breakLeader {
		for _, n := range cluster.Nodes {
			if n != s.victim {
				n.Process().Kill()
				break
			}
		}
	}
	return nil
}

func (s *subject) writeWithoutLeader(ctx context.Context) error {
	if err := s.write(ctx, numbered("alone", 1)); err != nil {
		return fmt.Errorf("no write was acknowledged in the %s since the leader was killed: %w", time.Since(s.failAt).Round(time.Second), err)
	}
	gap := seconds(time.Since(s.failAt))
	// Half of the keys are new, half are overwritten.
	keys := append(numbered("second", laterKeys/2), s.keys[:laterKeys/2]...)
	if err := s.write(ctx, keys); err != nil {
		return err
	}
	s.say("continued without it: first acknowledged write after %s, then %d keys", gap, len(keys))
	s.note(gap, "leader killed: next write after")
	return nil
}

func (s *subject) restart(ctx context.Context) error {
	r := s.c.r
	if r.Break == breakLose {
		// The node is not restarted, and its data is deleted.
		if err := os.RemoveAll(s.victim.DataDir); err != nil {
			return err
		}
	} else if err := s.victim.Start(); err != nil {
		return err
	}
	began := time.Now()
	if _, err := r.cluster.AwaitGroup(ctx, s.group.Name, AllRunning(r.Nodes)); err != nil {
		return fmt.Errorf("node %s has not come back: %w", s.victim.Name, err)
	}
	took := seconds(time.Since(began))
	s.say("restarted %s: back and caught up after %s", s.victim.Name, took)
	s.note(took, "node restarted: caught up after")
	for _, g := range r.Groups { // the next step needs all replicas of all groups
		if _, err := r.cluster.AwaitGroup(ctx, g.Name, AllRunning(r.Nodes)); err != nil {
			return fmt.Errorf("node %s has not come back: %w", s.victim.Name, err)
		}
	}
	return nil
}

// killPlugin kills the state machine of the current leader.
func (s *subject) killPlugin(ctx context.Context) error {
	r := s.c.r
	status, err := s.status(ctx)
	if err != nil {
		return err
	}
	leader, err := r.cluster.Leader(status)
	if err != nil {
		return err
	}
	pid, err := leader.PluginPID(ctx, r.Machine, s.group.Name)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := offspring.Signal(pid, os.Kill); err != nil {
		return fmt.Errorf("kill the plugin process %d: %w", pid, err)
	}
	_, err = r.cluster.AwaitGroup(ctx, s.group.Name, func(status *pb.GroupStatusResponse) error {
		if now, err := leader.PluginPID(ctx, r.Machine, s.group.Name); err != nil || now == pid {
			return fmt.Errorf("the state machine on %s has not been restarted", leader.Name)
		}
		return AllRunning(r.Nodes)(status)
	})
	if err != nil {
		return err
	}
	took := seconds(time.Since(began))
	s.say("killed the plugin of %s (process %d, SIGKILL): its state machine runs again after %s", leader.Name, pid, took)
	s.note(took, "plugin killed: state machine runs again after")
	return nil
}

func (s *subject) writeLater(ctx context.Context) error {
	keys := append(numbered("third", laterKeys/2), s.keys[laterKeys/2:laterKeys]...)
	if err := s.write(ctx, keys); err != nil {
		return err
	}
	s.say("wrote %d more keys, half of them over older ones", len(keys))
	return nil
}

// compare checks that all replicas have the same state at the same command number.
func (s *subject) compare(ctx context.Context) error {
	number, sum, err := s.c.r.cluster.Compare(ctx, s.group.Name)
	if err != nil {
		return err
	}
	s.say("compared the state of %d replicas at command %d: all %.16s…", s.c.r.Nodes, number, sum)
	s.note(fmt.Sprintf("equal at command %d", number), "state of %d replicas", s.c.r.Nodes)
	return nil
}
