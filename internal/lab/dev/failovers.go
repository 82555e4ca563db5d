package dev

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/trace"
)

// Failover is the replacement of a group's leader after an action of the user.
type Failover struct {
	trace.Failover
	Group, Engine string
}

// failovers keeps the last failover of each group. The Recorder soon forgets events, so they are analysed as they happen.
type failovers struct {
	recorder *trace.Recorder
	groups   []Group

	// stop ends the goroutine that follows the last fault, and waits for it. Lab.mu guards it.
	stop func()

	mu   sync.Mutex
	last map[string]Failover
}

const (
	// recordedEvents are enough for several seconds of the page's load.
	recordedEvents = 1 << 15
	// failoverWithin is how long after a fault its failovers are looked for, every failoverPoll.
	failoverWithin, failoverPoll = 15 * time.Second, 250 * time.Millisecond
	// firstCommitWithin is how long a failover waits for a command. An idle group gets none.
	firstCommitWithin = time.Second
)

func newFailovers(recorder *trace.Recorder, groups []Group) *failovers {
	return &failovers{recorder: recorder, groups: groups, stop: func() {}, last: map[string]Failover{}}
}

// onFault is called right before a node is killed, paused or cut off. The text follows the node's name.
func (f *failovers) onFault(node, text string) {
	f.stop()
	at := time.Now()
	f.recorder.Mark(at, node, trace.Down, text)
	ctx, cancel := context.WithTimeout(context.Background(), failoverWithin)
	var following sync.WaitGroup
	following.Go(func() {
		open := slices.Clone(f.groups)
		for len(open) > 0 && notify.Sleep(ctx, failoverPoll) {
			open = slices.DeleteFunc(open, func(g Group) bool { return f.look(g.Name, node, text, at) })
		}
	})
	f.stop = func() {
		cancel()
		following.Wait()
	}
}

// look keeps the group's failover, if it has ended. It returns false if it must be called again.
func (f *failovers) look(group, node, text string, at time.Time) (done bool) {
	r, err := f.recorder.Since(group, at)
	if err != nil || r.Leader != node {
		return true
	}
	found, err := r.Failover(text)
	if err != nil {
		return false
	}
	took := time.Duration(found.TotalUS()) * time.Microsecond
	if found.FirstCommitUS == 0 {
		took += firstCommitWithin
	}
	if time.Since(at) < took+trace.ArriveWithin {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last[group] = Failover{found, group, r.Engine}
	return true
}

func (f *failovers) onRecovery(node string) { f.recorder.Mark(time.Now(), node, trace.Up, "is back") }

// Failovers returns the last failover of each group that has had one, by the group's name.
func (l *Lab) Failovers() []Failover {
	f := l.failovers
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Values(f.last), func(a, b Failover) int { return strings.Compare(a.Group, b.Group) })
}
