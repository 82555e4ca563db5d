package eras

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Describe names the seal or the first entry of an era among the entries of an engine's own log, if one is there.
func Describe(entries []engine.Entry) string {
	for i := range entries {
		if next, ok := SealOf(&entries[i]); ok {
			return fmt.Sprintf("seal: once this is committed, later entries are void, and the group goes on in the directory engine-%d", next)
		} else if IsOwn(&entries[i]) {
			return "begin: the first entry after a switch of engines"
		}
	}
	return ""
}

// FindSeal returns the position of the first seal in the log of a stopped replica, or 0, and the replica's
// term. The replica must be the only member of its group. No engine offers its log unless it runs, so
// FindSeal runs it for a moment, without a network. That commits the whole log.
func FindSeal(ctx context.Context, d engine.Driver, c engine.Config) (engine.Position, engine.Term, error) {
	c.Host, c.Streams = alone{}, &alone{}
	e, err := d.New(ctx, c)
	if err != nil {
		return 0, 0, err
	}
	at, err := scanForSeal(ctx, e)
	term := e.Status().Term
	return at, term, errors.Join(err, e.Close(context.WithoutCancel(ctx)))
}

func scanForSeal(ctx context.Context, e engine.Engine) (engine.Position, error) {
	end, err := awaitEnd(ctx, e)
	if err != nil {
		return 0, err
	}
	for from := e.Status().Snapshot + 1; from <= end; { // no snapshot is at or past a seal
		entries, through, err := e.Entries(from, 4<<20)
		if err != nil {
			return 0, err
		}
		if seal := firstSeal(entries); seal != nil {
			return seal.Position, nil
		}
		if through < from {
			if err := pause(ctx, e); err != nil {
				return 0, err
			}
		}
		from = max(from, through+1)
	}
	return 0, nil
}

// leadsWithin is far more than an engine needs to elect its only member.
const leadsWithin = 2 * time.Minute

// awaitEnd returns where the log of a group's only member ends.
func awaitEnd(ctx context.Context, e engine.Engine) (engine.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, leadsWithin)
	defer cancel()
	for {
		end, err := e.ReadIndex(ctx)
		if err == nil {
			return end, nil
		}
		if over := pause(ctx, e); over != nil {
			return 0, fmt.Errorf("the engine does not lead (%v): %w", err, over)
		}
	}
}

// pause waits a moment. It returns an error if waiting is in vain.
func pause(ctx context.Context, e engine.Engine) error {
	select {
	case <-time.After(10 * time.Millisecond):
		return e.Status().Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Alone returns a driver for the copy of a replica that a recovery has made the only member of an incarnation. Its engines
// have no network.
func Alone(d engine.Driver, incarnation uint32) engine.Driver {
	start := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		c.Group.Incarnation, c.Streams = incarnation, &alone{}
		return start(ctx, c)
	}
	return d
}

// alone is the host and the network of an engine that nobody uses.
type alone struct{ _ byte } // not empty, so that no two have the same address: an engine may keep state for each network

func (alone) Announce([]engine.Entry, engine.Position) {}
func (alone) Install(engine.Position)                  {}
func (alone) Resolve([]engine.Outcome)                 {}

func (alone) Dial(context.Context, engine.NodeID, engine.Plane, engine.GroupIdentity) (net.Conn, error) {
	return nil, errors.New("this replica runs without a network")
}

func (alone) Listen(engine.Plane, engine.GroupIdentity) (engine.PeerListener, error) {
	return &silence{closed: make(chan struct{})}, nil
}

// silence is a listener that nobody calls.
type silence struct {
	once   sync.Once
	closed chan struct{}
}

func (s *silence) Accept() (engine.PeerConn, error) {
	<-s.closed
	return nil, net.ErrClosed
}

func (s *silence) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}
