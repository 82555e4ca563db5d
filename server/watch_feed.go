package server

import (
	"context"
	"sync"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
)

// feeds lets the watches of the same keys share their waits and reads. A watch that has caught up rides on the
// feed of its keys, and sleeps while the feed reads each change once and hands it to the riders' streams.
//
// A feed only does the usual work: short answers about commands. For all else it drops the riders, and each goes on
// by itself from where the feed has brought it: errors, ticks, long answers, a client that is slow, reports of progress.
type feeds struct {
	mu      sync.Mutex // also for each feed, and for the watch and the source of each rider
	watches map[watchedKeys]int
	running map[watchedKeys]*feed
}

type watchedKeys struct {
	group, prefix string
	keysOnly      bool
}

// A feed runs while it has riders.
//
// Invariants:
//   - Each rider has got all changes up to "since".
//   - None of the keys has changed between "since" and the position of "watch".
type feed struct {
	feeds  *feeds
	keys   watchedKeys
	end    context.CancelFunc
	since  service.EventPosition
	source watchSource
	watch  kv.Watch
	riders map[*rider]struct{}
}

type rider struct {
	source  *watchSource
	watch   *kv.Watch
	dropped chan struct{}
}

// enter counts a watch until the returned function is called. One that is alone needs no feed.
func (fs *feeds) enter(keys watchedKeys) (leave func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.watches == nil {
		fs.watches, fs.running = map[watchedKeys]int{}, map[watchedKeys]*feed{}
	}
	fs.watches[keys]++
	return func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		if fs.watches[keys]--; fs.watches[keys] == 0 {
			delete(fs.watches, keys)
		}
	}
}

func keysOf(group string, watch *kv.Watch) watchedKeys {
	return watchedKeys{group, watch.Prefix(), watch.KeysOnly()}
}

// ride lets a feed move a watch that has caught up, until the feed drops it or ctx ends. It returns at once if no feed suits.
func (fs *feeds) ride(ctx context.Context, source *watchSource, watch *kv.Watch) {
	f, r := fs.join(source, watch)
	if f == nil {
		return
	}
	select {
	case <-r.dropped:
		return
	case <-ctx.Done():
	}
	// The feed has not woken for other keys. This passes their events once, or else each rider would search them.
	_, _, _, _ = f.await(ctx)
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if _, rides := f.riders[r]; rides {
		f.drop(r)
	}
}

func (fs *feeds) join(source *watchSource, watch *kv.Watch) (*feed, *rider) {
	keys, after, number := keysOf(source.group, watch), source.waitsAfter(watch), watch.Position().Number
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f := fs.running[keys]
	switch {
	case f == nil && fs.watches[keys] > 1 && number > 0 && number <= source.last.Number:
		// The rest of the position is the client's word, and could hide changes from the other riders.
		f = &feed{feeds: fs, keys: keys, since: source.after(watch), riders: map[*rider]struct{}{}}
		f.source = watchSource{s: source.s, group: source.group, timeout: source.timeout / 2, last: source.last} // the riders try again
		f.watch = *kv.ContinueWatch(keys.prefix, keys.keysOnly, kv.Position{Number: number})
		f.watch.Limit(watchPageBytes)
		// It has a tab of its own, so that no client can hold the others up by using its share of the budget.
		var ctx context.Context
		ctx, f.end = context.WithCancel(source.s.newTab(nil, "").in(source.s.stopping))
		fs.running[keys] = f
		go f.run(ctx)
	case f == nil, after.History != f.since.History, after.Compare(f.since) < 0:
		return nil, nil
	}
	r := &rider{source: source, watch: watch, dropped: make(chan struct{})}
	f.riders[r] = struct{}{}
	return f, r
}

// drop lets a rider go on by itself. The feed ends with the last one. The caller holds the lock.
func (f *feed) drop(r *rider) {
	r.source.skipTo(r.watch, f.watch.Position().Number)
	close(r.dropped)
	if delete(f.riders, r); len(f.riders) == 0 {
		delete(f.feeds.running, f.keys)
		f.end()
	}
}

func (f *feed) run(ctx context.Context) {
	for ctx.Err() == nil && f.step(ctx) {
	}
	f.feeds.mu.Lock()
	defer f.feeds.mu.Unlock()
	for r := range f.riders {
		f.drop(r)
	}
}

// await waits for the next event of the keys, and moves the feed up to it. It returns a copy of the feed's state.
func (f *feed) await(ctx context.Context) (source watchSource, watch kv.Watch, event service.EventPosition, err error) {
	f.feeds.mu.Lock()
	source, watch = f.source, f.watch
	f.feeds.mu.Unlock()
	event, err = source.skip(ctx, &watch, source.waitsAfter(&watch))
	f.feeds.mu.Lock()
	defer f.feeds.mu.Unlock()
	f.source.skipTo(&f.watch, watch.Position().Number)
	return source, watch, event, err
}

func (f *feed) isShared() bool {
	f.feeds.mu.Lock()
	defer f.feeds.mu.Unlock()
	return len(f.riders) > 1
}

// step waits once, and hands out the answer if there is one. It reports whether the feed can go on.
func (f *feed) step(ctx context.Context) bool {
	limited, cancel := context.WithTimeout(ctx, kvwatch.ProgressEvery) // a wait that was passed to another replica begins here again
	source, watch, event, err := f.await(limited)
	cancel()
	if err == nil && event == (service.EventPosition{}) {
		return true
	}
	if err != nil || event.Tick != 0 || !f.isShared() {
		return false
	}
	defer tabOf(ctx).forgetAnswer()
	answer, history, err := source.Ask(ctx, watch.Query(), false)
	if err == nil {
		_, err = watch.Answer(answer, history)
	}
	if err != nil || !watch.CaughtUp() || len(answer) > watchPageBytes {
		return false
	}
	f.feeds.mu.Lock()
	defer f.feeds.mu.Unlock()
	since := source.waitsAfter(&watch)
	for r := range f.riders {
		switch after := r.source.waitsAfter(r.watch); {
		case after.Compare(since) >= 0: // it has read all of the answer by itself
		case after.Compare(event) < 0 && r.source.streamed.offer(answer, history[:]):
			*r.watch, r.source.last = watch, source.last
		default:
			f.drop(r)
		}
	}
	f.source, f.watch, f.since = source, watch, since
	for r := range f.riders { // only now, so that the answers of a stream share a message
		notify.Poke(r.source.streamed.stream.offered)
	}
	return true
}
