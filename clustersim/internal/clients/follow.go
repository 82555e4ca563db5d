package clients

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
)

// follower follows a group's history in one of five ways. After an error, and sometimes without
// one, it goes on where it was, if it can.
type follower struct {
	*user
	position string // of a watch of a prefix, or of events

	// Only the follower's goroutine changes these, and it holds user.mu then.
	call   *call
	seen   client.Token // it has everything up to here; zero before it has begun
	failed time.Time
}

func (f *follower) String() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprintf("%s has seen %s", f.call, text(f.seen))
}

// hasReached reports whether the follower has seen a state. The zero token stands for a group that
// is gone: then it must have had an error since the given time.
func (f *follower) hasReached(last client.Token, since time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last == (client.Token{}) {
		return !f.failed.Before(since)
	}
	return f.seen.History == last.History && f.seen.Number >= last.Number
}

// ways are the ways to follow. Each returns after an error, or when the follower has had enough.
var ways = []func(*follower) error{(*follower).tail, (*follower).tail, (*follower).watchPrefix, (*follower).watchKey, (*follower).wait, (*follower).events}

func (f *follower) run(follow func(*follower) error) {
	for f.life.Err() == nil {
		err := follow(f)
		if err == nil || f.life.Err() != nil {
			f.judge.left(f.call)
			continue
		}
		f.judge.failed(f.call, f.seen, err)
		if errors.Is(err, client.ErrOtherHistory) || errors.Is(err, client.ErrCompacted) {
			f.see(client.Token{})
		}
		f.mu.Lock()
		f.failed = time.Now()
		f.mu.Unlock()
		world.Sleep(f.life, plan.Spread(f.r, 100*time.Millisecond, 2*time.Second))
	}
}

func (f *follower) begin(format string, args ...any) {
	c := f.judge.begin(f.life, f.user, fmt.Sprintf(format, args...))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.call = c
}

func (f *follower) see(t client.Token) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seen = t
}

// consume takes the time that a program needs for an event. Now and then the program stands still
// for seconds, and the group may be replaced meanwhile. The result says whether to go on in this call.
func (f *follower) consume(usually time.Duration) bool {
	if f.r.IntN(40) == 0 {
		usually = plan.Spread(f.r, time.Second, 10*time.Second)
	}
	if usually > 0 {
		world.Sleep(f.busy, usually)
	}
	return f.r.IntN(100) != 0
}

func (f *follower) tail() error {
	from := client.Token{History: f.seen.History, Number: f.seen.Number + 1}
	if f.seen == (client.Token{}) {
		from.Number = plan.OneOf[uint64](f.r, 0, 0, 1)
	}
	f.begin("tail from %s", text(from))
	for got, err := range f.group.TailFrom(f.life, from) {
		if gone := new(client.CompactedError); errors.As(err, &gone) && gone.Oldest <= from.Number {
			f.judge.fail(f.call, checkError, "needs command %d, and is told that the oldest is %d: %v", from.Number, gone.Oldest, err)
		}
		if err != nil {
			return err
		}
		f.judge.tailed(f.call, client.Token{History: cmp.Or(from.History, got.History), Number: cmp.Or(from.Number, got.Number)}, got)
		f.see(client.Token{History: got.History, Number: got.Number})
		if from = f.seen; !f.consume(0) {
			break
		}
		from.Number++
	}
	return nil
}

// tailed judges an entry of a tail that needs the given command.
func (j *judge) tailed(c *call, needs client.Token, got client.Entry) {
	path := j.l.From(needs.History, needs.Number-1)
	switch at := text(client.Token{History: got.History, Number: got.Number}); {
	case got.History != needs.History:
		j.fail(c, checkTail, "needs %s, and got %s", text(needs), at)
	case len(path) < 2:
		j.fail(c, checkTail, "got %s, but that history has no command after number %d", at, needs.Number-1)
	case got.Number != path[1].Number || !bytes.Equal(got.Data, path[1].Command) || got.Time.UnixNano() != path[1].Time:
		j.fail(c, checkTail, "needs %s, and got %s with the time %d and the command %.40q", path[1], at, got.Time.UnixNano(), got.Data)
	}
}

func (f *follower) watchKey() error {
	f.see(client.Token{})
	f.begin("watch %s", watchedKey)
	for event, err := range f.group.KV().Watch(f.life, watchedKey) {
		if err != nil {
			f.see(client.Token{}) // the watch has a token of its own
			return err
		}
		f.judge.read(f.call, watchedKey, client.ReadOptions{}, event.Item, client.Answer{Token: event.Token})
		f.see(client.Token{History: event.Token.History, Number: max(event.Token.Number, event.Item.Revision)})
		if !f.consume(f.mix.pause) {
			break
		}
		f.begin("watch %s after %s", watchedKey, text(f.seen))
	}
	return nil
}

func (f *follower) wait() error {
	f.begin("wait after %s", text(f.seen))
	now, err := f.group.WaitAfter(f.life, f.seen)
	if err != nil {
		return err
	}
	f.judge.waited(f.call, f.seen, now)
	f.see(now)
	f.consume(f.mix.pause)
	return nil
}

// waited judges the end of a wait. Numbers jump without a command in a recovered group, and where a
// history begins.
func (j *judge) waited(c *call, after, now client.Token) {
	e := j.l.At(now.History, now.Number)
	mayJump := j.l.Identity(now.History).Incarnation > 0 || after == (client.Token{})
	if e == nil || now.Number <= after.Number || now.History != cmp.Or(after.History, now.History) || e.Number != now.Number && !mayJump {
		j.fail(c, checkWait, "has ended with %s", text(now))
	}
}

func (f *follower) watchPrefix() error {
	if f.seen == (client.Token{}) {
		f.position = plan.OneOf(f.r, "", "", "now")
	}
	f.begin("watch %s* from %q", watchedPrefix, f.position)
	existing := state{}
	for change, err := range f.group.KV().WatchPrefix(f.life, watchedPrefix, client.WatchOptions{From: f.position}) {
		if err != nil {
			return err
		}
		if change.Kind == kv.Existing {
			existing[change.Item.Key] = change.Item
			continue
		}
		now := client.Token{History: f.historyOf(change.Position), Number: change.Position.Number}
		if f.position == "" {
			f.judge.listed(f.call, now, existing)
		}
		f.judge.changed(f.call, cmp.Or(f.seen, now), now, change)
		f.position = change.Position.String()
		if f.see(now); !f.consume(f.mix.pause / 4) {
			break
		}
	}
	return nil
}

// historyOf returns the history whose first bytes are in the text of a position.
func (f *follower) historyOf(p kv.Position) ledger.ID {
	for _, id := range f.w.Ledger.Histories(f.group.Name()) {
		if strings.Contains(p.String(), fmt.Sprintf(".%x", id[:4])) {
			return id
		}
	}
	return ledger.ID{}
}

// listed judges the items with which a watch has begun.
func (j *judge) listed(c *call, at client.Token, got state) {
	j.mu.Lock()
	defer j.mu.Unlock()
	e := j.l.At(at.History, at.Number)
	for _, key := range registers {
		if e != nil && !same(got[key], j.stateAt(e)[key]) {
			j.fail(c, checkWatch, "begins with %s for %s, but at %s it is %s", itemText(got[key]), key, text(at), itemText(j.stateAt(e)[key]))
		}
	}
}

// changed judges a change that takes a watch from one position to another. It must be the only one
// between them.
func (j *judge) changed(c *call, from, to client.Token, change kv.Change) {
	j.mu.Lock()
	defer j.mu.Unlock()
	path := j.l.From(from.History, from.Number)
	if to.History != from.History || len(path) == 0 || to.Number < path[0].LastOfMain().Number {
		j.fail(c, checkWatch, "has gone from %s to %s", text(from), text(to))
		return
	}
	var want, got []kv.Item
	for _, e := range path[1:] {
		if e.Number > to.Number {
			break
		}
		for _, key := range registers {
			if item := j.stateAt(e)[key]; item.Revision == e.Number {
				want = append(want, item)
			}
		}
	}
	if change.Kind != kv.Progress {
		got = append(got, change.Item)
	}
	if !slices.EqualFunc(got, want, same) {
		j.fail(c, checkWatch, "has gone from %s to %s with %q %s, but %d items were written between them", text(from), text(to), change.Kind, itemText(change.Item), len(want))
	}
}

// left notes that a follower has ended a call without an error.
func (j *judge) left(c *call) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.open, c)
}
