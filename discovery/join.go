package discovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// JoinStatus is the state of the search for other nodes.
type JoinStatus struct {
	// Joined: at least one other node is alive in the pool.
	Joined bool
	// Rounds is the number of completed rounds. Next is when the next round starts.
	Rounds int
	Next   time.Time
	// Tries are the attempts of the latest completed round.
	Tries []JoinTry
	// Clash, if not empty, says why other nodes may refuse this node.
	Clash string
}

// JoinTry is the result of trying one address, or of a source that returned no address.
type JoinTry struct {
	Source string
	Addr   string
	At     time.Time
	OK     bool
	// Self: the address turned out to be this node's own.
	Self bool
	// Err is the error, if the attempt failed.
	Err string
	// Misfit: the gossip settings of the two nodes differ. Retrying does not help until the
	// settings of one node are changed.
	Misfit bool
}

// search is the state of searchLoop.
type search struct {
	again chan struct{} // capacity 1: this node has a new address, so the search begins anew
	// sourcesAsked counts the responses and failures of the configured sources, in all rounds.
	sourcesAsked atomic.Int64

	mu       sync.Mutex
	rounds   int
	next     time.Time
	tries    []JoinTry
	searched bool
	listing  listing
}

// searchLoop searches for other nodes as long as this node is in the pool. While it is alone,
// the pauses grow. Once it has found another node, it regularly tries addresses that belong to
// no member. That merges pools that formed separately, and finds failed members again.
func (p *Pool) searchLoop(ctx context.Context) {
	roundsAlone := 0
	membersContacted := false
	var seedLost time.Time // zero unless this node is seedless
	for {
		contactMembers := !membersContacted && p.aliveOthers() > 0
		p.searchRound(ctx, contactMembers)
		if p.aliveOthers() == 0 {
			roundsAlone, membersContacted = roundsAlone+1, false
		} else {
			roundsAlone, membersContacted = 0, contactMembers || membersContacted
		}
		pause := p.searchPause(roundsAlone, membersContacted)
		isSeedless := p.isSeedless()
		switch {
		case !isSeedless:
			seedLost = time.Time{}
		case seedLost.IsZero():
			seedLost = time.Now()
		}
		if isSeedless && time.Since(seedLost) < seedlessMax {
			pause = p.cfg.Timing.seedlessPause()
		}
		if p.awaitRound(ctx, pause, isSeedless) {
			roundsAlone, membersContacted = 0, false
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// awaitRound pauses the search, but not beyond the loss of the last seed. It reports whether this node has a new address.
func (p *Pool) awaitRound(ctx context.Context, pause time.Duration, wasSeedless bool) (hasMoved bool) {
	p.search.mu.Lock()
	p.search.next = time.Now().Add(pause)
	p.search.mu.Unlock()
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for {
		changed := p.Changed()
		if !wasSeedless && p.isSeedless() {
			return false
		}
		select {
		case <-changed:
		case <-p.search.again:
			return true
		case <-timer.C:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// aliveOthers counts the other members that are alive.
func (p *Pool) aliveOthers() int {
	n := 0
	for _, r := range p.members.snapshot() {
		if r.status == Alive && r.name != p.cfg.Name {
			n++
		}
	}
	return n
}

// searchPause is the pause before the next round, with 20 % jitter.
func (p *Pool) searchPause(roundsAlone int, membersContacted bool) time.Duration {
	t := p.cfg.Timing
	d := t.JoinSteady
	switch {
	case roundsAlone > 0:
		d = t.JoinMin << min(roundsAlone-1, 20)
		if d <= 0 || d > t.JoinMax {
			d = t.JoinMax
		}
		// The other nodes probably refuse this node because they still count its previous
		// process as alive. They will soon declare that process failed, so retry soon.
		if _, clash := p.members.ownConflict(); clash {
			d = min(d, 2*t.JoinMin)
		}
	case !membersContacted:
		d = t.JoinMin
	}
	return time.Duration(float64(d) * (0.8 + 0.4*rand.Float64()))
}

// searchRound tries every address once. With contactMembers it also contacts the known
// members, so that they learn of this node directly.
func (p *Pool) searchRound(ctx context.Context, contactMembers bool) {
	tries, listing := p.tryAll(ctx, contactMembers)
	if ctx.Err() != nil {
		return
	}
	s := &p.search
	s.mu.Lock()
	s.rounds++
	isNews := !s.searched || !slices.Equal(s.listing.whole(), listing.whole())
	s.tries, s.listing, s.searched = tries, listing, true
	s.mu.Unlock()
	if isNews {
		p.members.announceChange()
	}
	p.logFailures(tries)
}

// logFailures logs failed attempts, as warnings while no other node is found.
func (p *Pool) logFailures(tries []JoinTry) {
	var why []string
	for _, t := range tries {
		if t.Err != "" {
			why = append(why, strings.TrimSpace(t.Source+" "+t.Addr)+": "+t.Err)
		}
	}
	if len(why) == 0 {
		return
	}
	level := slog.LevelDebug
	if p.aliveOthers() == 0 {
		level = slog.LevelWarn
	}
	p.log.Log(context.Background(), level, "some join addresses failed; they will be retried",
		"failed", len(why), "tried", len(tries), "errors", strings.Join(why[:min(len(why), 3)], "; "))
}

// settingErrors maps memberlist's error texts to explanations, because memberlist has no error
// types. The last three texts mean that the other side closed the connection without an answer. A
// node with another gossip label does this.
var settingErrors = []struct{ theirs, ours string }{
	{"remote state is not encrypted", "this node encrypts gossip and that one does not: compare gossip.encrypt and gossip.encrypt_file"},
	{"remote state is encrypted", "that node encrypts gossip and this one does not: compare gossip.encrypt and gossip.encrypt_file"},
	{"installed keys could decrypt", "that node has another gossip key: compare gossip.encrypt and gossip.encrypt_file"},
	{"EOF", closedAtOnce},
	{"connection reset", closedAtOnce},
	{"forcibly closed", closedAtOnce}, // on Windows
}

const closedAtOnce = "it closes the connection without an answer: its gossip label differs from this node's (%q), or this is not a gossip port: compare gossip.label"

// joinError explains a failed attempt, and reports whether the cause is a difference in
// settings.
func (p *Pool) joinError(err error) (why string, settingsDiffer bool) {
	why = oneLine(err)
	for _, m := range settingErrors {
		if strings.Contains(why, m.theirs) {
			return strings.ReplaceAll(m.ours, "%q", strconv.Quote(p.cfg.Label)), true
		}
	}
	return why, false
}

// oneLine joins memberlist's list of errors on one line.
func oneLine(err error) string {
	if err == nil {
		return ""
	}
	var several interface{ WrappedErrors() []error }
	if errors.As(err, &several) {
		var parts []string
		for _, e := range several.WrappedErrors() {
			parts = append(parts, strings.TrimSpace(e.Error()))
		}
		return strings.Join(parts, "; ")
	}
	return err.Error()
}

// Join tries the given addresses without waiting for the next search round. It accepts the same
// forms of addresses as ParseSource. It returns how many answered, or an error if none did.
func (p *Pool) Join(ctx context.Context, addrs []string) (int, error) {
	if len(addrs) == 0 {
		return 0, invalid("no address to join was given")
	}
	p.leave.Lock()
	left := p.left
	p.leave.Unlock()
	if left {
		return 0, engine.ErrStopped.Because("this node has left the gossip pool")
	}
	var sources []Discoverer
	for _, a := range addrs {
		s, err := parseSource(a, p.cfg.Resolver)
		if err != nil {
			return 0, err
		}
		sources = append(sources, s)
	}
	done := make(chan []JoinTry, 1)
	if !p.tasks.run(func() { done <- newRound(ctx, p).trySources(sources, func() {}) }) {
		return 0, errClosed
	}
	select {
	case tries := <-done:
		if n, err := countJoined(tries); n > 0 || ctx.Err() == nil {
			return n, err
		}
	case <-ctx.Done():
	}
	return 0, engine.ErrDeadline.Because("join: %v; attempts already started continue", ctx.Err())
}

func countJoined(tries []JoinTry) (int, error) {
	n := 0
	var why []string
	for _, t := range tries {
		switch {
		case t.OK:
			n++
		case t.Self:
			why = append(why, t.Addr+" is this node itself")
		case t.Addr == "":
			why = append(why, t.Source+": "+t.Err)
		default:
			why = append(why, t.Addr+": "+t.Err)
		}
	}
	if n > 0 {
		return n, nil
	}
	if len(why) == 0 {
		why = append(why, "the sources returned no address")
	}
	return 0, fmt.Errorf("join: no other node answered: %s", strings.Join(why, "; "))
}

// JoinStatus returns the state of the search.
func (p *Pool) JoinStatus() JoinStatus {
	joined := p.aliveOthers() > 0
	clash, _ := p.members.ownConflict()
	s := &p.search
	s.mu.Lock()
	defer s.mu.Unlock()
	return JoinStatus{Joined: joined, Rounds: s.rounds, Next: s.next, Tries: slices.Clone(s.tries), Clash: clash.Text}
}

// Searched reports whether every source has been tried once, and no node is Outdated. Until then, a cluster may exist that
// Members does not show.
func (p *Pool) Searched() bool {
	if len(p.Outdated()) > 0 {
		return false
	}
	p.search.mu.Lock()
	defer p.search.mu.Unlock()
	return p.search.searched
}

// Listed returns the sorted addresses of other nodes that the join sources gave in the latest search round. It returns nil
// if a source or a name has failed.
func (p *Pool) Listed() []string {
	p.search.mu.Lock()
	defer p.search.mu.Unlock()
	return slices.Clone(p.search.listing.whole())
}

// AwaitsSources reports whether a join source has yet to respond or fail for the first time. It may lead to nodes that this one
// has no saved address of.
func (p *Pool) AwaitsSources() bool { return p.search.sourcesAsked.Load() < int64(len(p.sources)) }
