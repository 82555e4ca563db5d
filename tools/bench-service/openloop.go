package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// In an open loop, requests begin at random times whether or not earlier ones have been answered. Only such a load can
// exceed a service's capacity.

const (
	callerTimeout = 2 * time.Second
	// lateMax is how far this program may fall behind its schedule. Beyond that it would measure its own queue.
	lateMax = 100 * time.Millisecond
)

// A phase is a time with a steady rate of requests per second.
type phase struct {
	rate   float64
	length time.Duration
}

type fate uint8

const (
	succeeded fate = iota
	rejected       // did not happen
	unknown        // may have happened
)

// An arrival is one request. Its times count from the start of the load.
type arrival struct {
	began, ended time.Duration
	fate         fate
}

type sender func(context.Context) error

func fateOf(err error) fate {
	switch e, ours := errors.AsType[*client.Error](err); {
	case err == nil:
		return succeeded
	case ours && e.Happened == client.No, errors.Is(err, rpctypes.ErrTooManyRequests):
		return rejected
	}
	return unknown
}

// offer returns when all requests have ended. A request's time runs from when it was due, even if this program is late.
// Those for which it is too late are left out.
func offer(ctx context.Context, send sender, phases ...phase) (all []arrival) {
	var at, end time.Duration
	for _, p := range phases {
		for end += p.length; at < end; at += time.Duration(rand.ExpFloat64() / p.rate * float64(time.Second)) {
			all = append(all, arrival{began: at})
		}
	}
	var callers sync.WaitGroup
	for i, start := 0, time.Now(); i < len(all) && ctx.Err() == nil; i++ {
		a := &all[i]
		time.Sleep(a.began - time.Since(start))
		if time.Since(start)-a.began > lateMax {
			continue
		}
		callers.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, start.Add(a.began+callerTimeout))
			defer cancel()
			a.fate = fateOf(send(ctx))
			a.ended = time.Since(start)
		})
	}
	callers.Wait()
	return slices.DeleteFunc(all, func(a arrival) bool { return a.ended == 0 })
}

const summaryHead = "sent/s | successes/s | did not happen | may have happened | p50 of successes"

// summary has the rate of the successes that have ended in a time, and the fates of the requests that have begun in it.
func summary(all []arrival, from, to time.Duration) string {
	var fates [unknown + 1]float64
	var successes, begun float64
	var took []time.Duration
	for _, a := range all {
		if from <= a.began && a.began < to {
			fates[a.fate]++
			begun++
		}
		if a.fate == succeeded && from <= a.ended && a.ended < to {
			successes, took = successes+1, append(took, a.ended-a.began)
		}
	}
	median := "-"
	if slices.Sort(took); len(took) > 0 {
		median = fmt.Sprint(took[len(took)/2].Milliseconds(), " ms")
	}
	seconds := (to - from).Seconds()
	return fmt.Sprintf("%.0f | %.0f | %.1f %% | %.1f %% | %s", begun/seconds, successes/seconds, 100*fates[rejected]/begun, 100*fates[unknown]/begun, median)
}

// recovery is how long after a moment the last request began that failed.
func recovery(all []arrival, after time.Duration) time.Duration {
	for _, a := range slices.Backward(all) {
		if a.fate != succeeded {
			return max(0, a.began-after)
		}
	}
	return 0
}

// measureRates prints each service's curve. It leaves out the first timeout of each rate, in which queues fill.
func measureRates(ctx context.Context, o options, services []*service) error {
	fmt.Printf("| offered/s | service | %s |\n|---|---|---|---|---|---|---|\n", summaryHead)
	for text := range strings.SplitSeq(o.rates, ",") {
		rate, err := strconv.Atoi(text)
		if err != nil || rate < 1 {
			return fmt.Errorf("-rates: %q is not a positive number", text)
		}
		for _, s := range services {
			put := func(ctx context.Context) error { return s.Put(ctx, store.Key(s.nextKey.Add(1)%keys), store.Value) }
			all := offer(ctx, put, phase{float64(rate), callerTimeout + o.length})
			if err := settle(ctx, put); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			fmt.Printf("| %d | %s | %s |\n", rate, s.name, summary(all, callerTimeout, callerTimeout+o.length))
		}
	}
	return nil
}

// settle waits until a service has worked off its backlog.
func settle(ctx context.Context, send sender) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for send(ctx) != nil && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// measureSpikes offers half of the capacity before and after each spike. It leaves out the first second of the spike.
func measureSpikes(ctx context.Context, o options, services []*service) error {
	fmt.Printf("| spike | service | client | %s | last failure after the spike |\n|---|---|---|---|---|---|---|---|---|\n", summaryHead)
	for spike := range strings.SplitSeq(o.spikes, ",") {
		command, factor, _ := strings.Cut(spike, "*")
		cost, _ := time.ParseDuration(command)
		times, _ := strconv.Atoi(factor)
		if cost <= 0 || times < 1 {
			return fmt.Errorf("-spikes: %q is not like 20ms*3", spike)
		}
		capacity, from, to := 1/cost.Seconds(), 2*time.Second, 2*time.Second+o.length
		phases := []phase{{capacity / 2, time.Second}, {capacity * float64(times), to - time.Second}, {capacity / 2, 2 * callerTimeout}}
		for _, s := range services {
			for _, way := range s.ways(command) {
				all := offer(ctx, way.send, phases...)
				if err := settle(ctx, way.send); err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
				web.CloseIdleConnections()
				fmt.Printf("| %s | %s | %s | %s | %.1f s |\n", spike, s.name, way.name, summary(all, from, to), recovery(all, to).Seconds())
			}
		}
	}
	return nil
}

type way struct {
	name string
	send sender
}

// ways returns how a command can be sent; none unless the service is Diarchy.
func (s *service) ways(command string) []way {
	if s.group == nil {
		return nil
	}
	return []way{
		{"HTTP", func(ctx context.Context) error { return s.post(ctx, command) }},
		{"Go", func(ctx context.Context) error { _, err := s.group.Propose(ctx, []byte(command)); return err }},
	}
}

var web = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4096}}

// post sends a command once, to any node.
func (s *service) post(ctx context.Context, command string) error {
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline).Milliseconds()
	if left < 1 {
		return &client.Error{Code: "deadline", Happened: client.No}
	}
	url := fmt.Sprintf("http://%s/v1/groups/%s/propose?timeout=%dms", s.addresses[rand.N(len(s.addresses))], s.group.Name(), left)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(command))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/octet-stream")
	res, err := web.Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode/100 == 2 {
		return err
	}
	var failure struct{ Code, Happened string }
	if json.Unmarshal(body, &failure) == nil && failure.Happened == "no" {
		return &client.Error{Code: failure.Code, Happened: client.No}
	}
	return errors.New(res.Status)
}

// slowPlugin returns the block for a plugin "slow", which this program serves.
func slowPlugin() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	sum, err := filehash.SHA256(self)
	key, value, _ := strings.Cut(served.Env(planted.Slow)[0], "=")
	return fmt.Sprintf("plugin \"slow\" {\n  path = %s\n  sha256 = %q\n  env = { %s = %q }\n}\n", dev.Quote(self), sum, key, value), err
}
