package page

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// The page measures the throughput every sampleEvery, polls every pollEvery, and sends its
	// viewers an update every drawEvery.
	sampleEvery = 250 * time.Millisecond
	pollEvery   = time.Second
	drawEvery   = time.Second
	// pausePerGroup slows the polls of the cluster's health down in a large cluster, where
	// each costs more.
	pausePerGroup = 3 * time.Millisecond
	// watchUnused is how long polling continues without viewers. It must be longer than
	// the few seconds after which a browser without JavaScript reloads the page.
	watchUnused = 15 * time.Second
	// pollTimeout limits the time of one poll. pollParallel is how many groups
	// are polled at the same time.
	pollTimeout  = 5 * time.Second
	pollParallel = 8
)

// present returns the state as soon as it has what the query shows.
func (p *Page) present(ctx context.Context, q query) (*clusterState, error) {
	k, err := p.touch()
	if err != nil {
		return nil, err
	}
	select {
	case <-k.polled:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-p.ctx.Done():
		return nil, ErrClosed
	}
	p.pollStatus(p.ctx, k, k.unpolled(q)) // not ctx: the result is for other viewers too
	return k, nil
}

// touch records that somebody views the page, and starts the polling if necessary.
func (p *Page) touch() (*clusterState, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrClosed
	}
	p.lastViewed = time.Now()
	if p.state == nil {
		k := newClusterState()
		p.state = k
		ctx, cancel := context.WithCancel(p.ctx)
		p.loops.Go(func() { defer cancel(); p.pollLoop(ctx, k) })
		p.loops.Go(func() { p.sampleLoop(ctx, k) })
	}
	return p.state, nil
}

// stopIfUnused ends the polling if nobody has viewed the page for a while.
func (p *Page) stopIfUnused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.viewers) > 0 || time.Since(p.lastViewed) < watchUnused {
		return false
	}
	p.state = nil
	return true
}

func (p *Page) viewed(k *clusterState) []string {
	return k.viewed(time.Now(), p.cfg.ViewersMax+chartsMax)
}

// pollLoop polls until ctx ends or nobody views the page.
func (p *Page) pollLoop(ctx context.Context, k *clusterState) {
	due := time.Now().Add(p.pollHealth(ctx, k))
	close(k.polled)
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		poked := false
		select {
		case <-tick.C:
		case <-p.pollNow:
			poked = true
		case <-ctx.Done():
			return
		}
		if p.stopIfUnused() {
			return
		}
		var both sync.WaitGroup
		both.Go(func() { p.pollStatus(ctx, k, p.viewed(k)) })
		if now := time.Now(); poked || !now.Before(due) {
			due = now.Add(p.pollHealth(ctx, k))
		}
		both.Wait()
		if poked {
			p.redraw()
		}
	}
}

// pollHealth asks about the cluster as a whole, and returns how long the answer is good enough.
func (p *Page) pollHealth(ctx context.Context, k *clusterState) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	k.updateNodes(p.cfg.Source.Nodes(ctx))
	h, err := p.cfg.Source.ClusterHealth(ctx)
	var missing []string
	if err == nil && h.Well && !slices.ContainsFunc(h.Problems, isForming) && p.cfg.Missing != nil { // otherwise the problems explain why the node is not ready
		missing = p.cfg.Missing()
	}
	k.updateHealth(h, missing, err)
	return time.Duration(len(h.Groups)) * pausePerGroup
}

func (p *Page) pollStatus(ctx context.Context, k *clusterState, groups []string) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	inParallel(len(groups), func(i int) {
		s, err := p.cfg.Source.GroupStatus(ctx, groups[i])
		k.updateStatus(groups[i], s, err)
	})
}

func inParallel(n int, f func(int)) {
	room := make(chan struct{}, pollParallel)
	var all sync.WaitGroup
	for i := range n {
		room <- struct{}{}
		all.Go(func() {
			defer func() { <-room }()
			f(i)
		})
	}
	all.Wait()
}

// sampleLoop samples how many commands the groups with charts have executed.
func (p *Page) sampleLoop(ctx context.Context, k *clusterState) {
	if p.cfg.NumbersOf == nil {
		return
	}
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for {
		if groups := p.viewed(k); len(groups) > 0 {
			k.updateNumbers(p.cfg.NumbersOf(ctx, groups))
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
