package dev

import (
	"context"
	"fmt"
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
	// Fault says what was done at the time At, such as "n1 killed".
	Fault string
	At    time.Time
	// Missing says why there is no trace.Failover. It is "" if there is one.
	Missing string
}

// failovers keeps the last failover of each group. The Recorder soon forgets events, so they are analysed as they happen.
type failovers struct {
	recorder *trace.Recorder
	groups   []Group
	// "following" has a goroutine for each recent fault of a leader. They end with ctx.
	ctx       context.Context
	cancel    context.CancelFunc
	following sync.WaitGroup

	mu   sync.Mutex
	last map[string]Failover
}

const (
	// recordedEvents are enough for several seconds of the page's load.
	recordedEvents = 1 << 16
	// failoverWithin is how long after a fault its failovers are looked for, every failoverPoll.
	failoverWithin, failoverPoll = 15 * time.Second, 250 * time.Millisecond
	// firstCommitWithin is how long a failover waits for a command. An idle group gets none.
	firstCommitWithin = time.Second
)

func newFailovers(recorder *trace.Recorder, groups []Group) *failovers {
	f := &failovers{recorder: recorder, groups: groups, last: map[string]Failover{}}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

func (f *failovers) stop() {
	f.cancel()
	f.following.Wait()
}

// onFault is called right before a running node is killed, paused or cut off. The text follows the node's name.
func (f *failovers) onFault(node, text string) {
	at := time.Now()
	f.recorder.Mark(at, node, trace.Down, text)
	for _, g := range f.groups {
		f.following.Go(func() {
			if r, _ := f.recorder.Since(g.Name, at); r != nil && r.Leader == node {
				f.follow(Failover{Group: g.Name, Engine: r.Engine, Fault: node + " " + text, At: at}, text)
			}
		})
	}
}

// follow waits for the end of a failover. From the start, it takes the place of the group's earlier one.
func (f *failovers) follow(o Failover, text string) {
	o.Missing = "waiting for a new leader"
	f.keep(o)
	o.Missing = fmt.Sprintf("no other replica became the leader within %s", failoverWithin)
	for time.Since(o.At) < failoverWithin && notify.Sleep(f.ctx, failoverPoll) {
		r, err := f.recorder.Since(o.Group, o.At)
		if err != nil {
			if o.Missing != "" {
				o.Missing = "not traced, because " + err.Error()
			}
			break
		}
		found, err := r.Failover(text)
		if err != nil && hasReturned(r) {
			o.Missing = "it was back before another replica became the leader"
			break
		} else if err != nil {
			continue
		}
		o.Failover, o.Missing = found, ""
		took := time.Duration(found.TotalUS()) * time.Microsecond
		if found.FirstCommitUS == 0 {
			took += firstCommitWithin
		}
		if time.Since(o.At) >= took+trace.ArriveWithin {
			break
		}
	}
	f.keep(o)
}

// hasReturned reports whether the fault of a recording's leader is over, and so is any election that it has begun.
func hasReturned(r *trace.Recording) bool {
	return slices.ContainsFunc(r.Events, func(e trace.Event) bool {
		return e.Kind == trace.Up && e.Node == r.Leader && time.Since(time.Unix(0, e.At)) > 2*SameTimeout
	})
}

func (f *failovers) keep(o Failover) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !o.At.Before(f.last[o.Group].At) {
		f.last[o.Group] = o
	}
}

func (f *failovers) onRecovery(node string) { f.recorder.Mark(time.Now(), node, trace.Up, "is back") }

// Failovers returns the last failover of each group that has had one, by the group's name.
func (l *Lab) Failovers() []Failover {
	f := l.failovers
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.SortedFunc(maps.Values(f.last), func(a, b Failover) int { return strings.Compare(a.Group, b.Group) })
}
