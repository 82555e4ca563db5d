//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
)

// An access is one interface of a running cluster. It leaves nil what it lacks.
type access struct {
	via string
	// isProgram says that each call starts a process. Such an interface makes a hundredth of the calls, and a tenth of the locks.
	isProgram bool

	put     func(ctx context.Context, key string, value []byte) error
	putOnce func(ctx context.Context, idempotencyKey, key string, value []byte) error
	get     func(ctx context.Context, key string) error
	// lock opens a session, waits for the lock lockKey, and releases both.
	lock func(ctx context.Context) error
	// These return how many keys or events they have got. A watch and a consumer stop at the given number.
	scan    func(ctx context.Context) (int, error)
	watch   func(ctx context.Context, n int) (int, error)
	consume func(ctx context.Context, n int) (int, error)

	backUp, restore func(ctx context.Context, file string) error

	// drive replaces all these for a client in another language. It returns the seconds that an operation has taken.
	drive func(ctx context.Context, operation string, n int) (float64, error)
}

var everything = regexp.MustCompile("")

// steps do nothing after the first error, and leave out the features that are not wanted.
type steps struct {
	note   noter
	wanted *regexp.Regexp
	err    error
}

func (s *steps) wants(feature string) bool { return s.err == nil && s.wanted.MatchString(feature) }

func (s *steps) measure(feature, via string, work func() (float64, error)) {
	if !s.wants(feature) {
		return
	}
	figure, err := work()
	if err != nil {
		s.err = fmt.Errorf("%s, through %s: %w", feature, via, err)
		return
	}
	s.note(feature, via, figure)
}

func (s *steps) time(feature, via string, work func() error) {
	s.measure(feature, via, func() (float64, error) { return seconds(work) })
}

// require times work that later steps need, and so does it even if the feature is not wanted.
func (s *steps) require(feature string, work func() error) {
	if s.wants(feature) {
		s.time(feature, viaGo, work)
	} else if s.err == nil {
		s.err = work()
	}
}

// timeItems times an operation on n items: by the interface's driver, or else by the work, if it has the feature.
func (s *steps) timeItems(ctx context.Context, a access, feature, operation string, n int, has bool, work func() (int, error)) {
	switch {
	case a.drive != nil:
		s.measure(feature, a.via, func() (float64, error) { return a.drive(ctx, operation, n) })
	case has:
		s.time(feature, a.via, func() error {
			got, err := work()
			if err != nil {
				return err
			}
			return expectCount("it", got, n)
		})
	}
}

func (s *steps) timeReads(ctx context.Context, a access, n int) {
	s.timeItems(ctx, a, scan, "scan", n, a.scan != nil, func() (int, error) { return a.scan(ctx) })
	s.timeItems(ctx, a, watch, "watch", n, a.watch != nil, func() (int, error) { return a.watch(ctx, n) })
}

func (s *steps) timeCalls(ctx context.Context, a access, keys int) {
	calls, locks := keys/10, keys/300
	if a.isProgram {
		calls, locks = max(1, calls/100), max(1, locks/10)
	}
	repeat := func(feature, operation string, callers, n int, call func(context.Context, int) error) {
		s.timeItems(ctx, a, feature, operation, n, true, func() (int, error) { return n, inParallel(ctx, callers, n, call) })
	}
	repeat(put, "put", callers, calls, func(ctx context.Context, i int) error { return a.put(ctx, keyOf(i), valueOf(i)) })
	repeat(get, "get", callers, calls, func(ctx context.Context, i int) error { return a.get(ctx, keyOf(i)) })
	repeat(putOnce, "put-once", callers, calls, func(ctx context.Context, i int) error {
		return a.putOnce(ctx, a.via+keyOf(i), keyOf(i), valueOf(i))
	})
	repeat(lock, "lock", contenders, locks, func(ctx context.Context, _ int) error { return a.lock(ctx) })
}

// timeConsumers gives each interface a consumer with n events. The first interface is Go's.
func (s *steps) timeConsumers(ctx context.Context, c cluster, all []access, n int) {
	if s.wants(consume) {
		s.err = c.subscribe(ctx, all)
	}
	if s.wants(consume) {
		s.err = inParallel(ctx, 256, n, func(ctx context.Context, i int) error { return all[0].put(ctx, eventPrefix+keyOf(i), nil) })
	}
	for _, a := range all {
		s.timeItems(ctx, a, consume, "consume", n, a.consume != nil, func() (int, error) { return a.consume(ctx, n) })
	}
}

// timeRestores checks that the n keys are there afterwards. The first interface is Go's.
func (s *steps) timeRestores(ctx context.Context, all []access, file string, n int) {
	if s.wants(restore) {
		s.err = all[0].backUp(ctx, file)
	}
	for _, a := range all {
		if a.restore == nil {
			continue
		}
		s.measure(restore, a.via, func() (float64, error) {
			took, err := seconds(func() error { return a.restore(ctx, file) })
			if err != nil {
				return 0, err
			}
			got, err := all[0].scan(ctx)
			return took, cmp.Or(err, expectCount("the restored state", got, n))
		})
	}
}
