package streamnet

import (
	"context"
	"fmt"
	"net"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Vetter adds a stamp to each side of a handshake, by which nodes notice that one of them runs on a copy of a data
// directory. framework.OpenNode gives a Net its Vetter, and no other program needs one. Its methods must be quick, and
// are called concurrently. A stamp has at most 576 bytes, and none if the other node has sent none.
type Vetter interface {
	// Active reports whether all nodes can read a hello with a stamp.
	Active() bool
	// Show returns the stamp for another node. Check takes that node's, and returns an error if their engines must not
	// talk. The framework's own calls go on, because they tell an operator what is wrong.
	Show(to engine.NodeID) []byte
	Check(from engine.NodeID, stamp []byte) error
	// ShowTwin and CheckTwin are for another process with this node's id.
	ShowTwin() []byte
	CheckTwin(host string, stamp []byte)
}

// SetVetter is called before the first Listen or Dial.
func (s *Net) SetVetter(v Vetter) { s.vetter.Store(&v) }

func (s *Net) stampFor(to engine.NodeID) string {
	switch v := s.vetter.Load(); {
	case v == nil:
		return ""
	case to == s.c.Self:
		return string((*v).ShowTwin())
	default:
		return string((*v).Show(to))
	}
}

// checkStamp takes a hello or a welcome that is right in all else.
func (s *Net) checkStamp(h hello, raw net.Conn) *refusal {
	v := s.vetter.Load()
	switch {
	case v == nil || h.cluster == (engine.UUID{}) || h.cluster != s.c.Cluster():
	case h.from == s.c.Self:
		host, _, _ := net.SplitHostPort(raw.RemoteAddr().String())
		(*v).CheckTwin(host, []byte(h.stamp))
	default:
		if err := (*v).Check(h.from, []byte(h.stamp)); err != nil && h.plane != engine.PlanePeer {
			return refuse(engine.RefusedCopy, "%s", err)
		}
	}
	return nil
}

// AskTwin asks whether a process with this node's id runs at an address. If so, the Vetters of both hear of it.
func (s *Net) AskTwin(ctx context.Context, addr string) error {
	raw, err := s.connect(ctx, s.c.Self, addr, true)
	if err != nil {
		return fmt.Errorf("ask %s for this node's twin: %w", addr, err)
	}
	defer raw.Close()
	c, err := s.performHandshake(ctx, raw, s.c.Self, engine.PlanePeer, engine.GroupIdentity{})
	if err != nil {
		return fmt.Errorf("ask %s for this node's twin: %w", addr, err)
	}
	return c.Close()
}

func (s *Net) asksForTwin(h hello) bool {
	return h.stamped && h.to == s.c.Self && h.name == s.c.Name && s.vetter.Load() != nil
}

// welcomeTwin judges before it answers, so that the caller learns if this node has yielded.
func (s *Net) welcomeTwin(conn, raw net.Conn, h hello) error {
	s.checkStamp(h, raw)
	if _, err := conn.Write(s.welcomeFor(h)); err != nil {
		return err
	}
	return errRefused // nothing else is sent on this connection
}
