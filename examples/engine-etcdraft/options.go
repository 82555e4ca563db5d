package etcdraft

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// Options in a group's configuration.
const (
	optionSegmentBytes = "segment_bytes"
	optionTrailing     = "trailing_logs"
)

// settings are a replica's configuration, with defaults filled in.
type settings struct {
	heartbeat    time.Duration // raft's tick
	electionTick int
	stallAfter   time.Duration
	entryBytes   int
	segmentBytes int64
	trailing     uint64 // entries kept below a snapshot, for followers that are slightly behind
}

const (
	messageBytes  = 1 << 20  // largest size of a message, unless it has one large entry
	inflightBytes = 16 << 20 // largest size of the entries that were sent to a follower and not acknowledged yet
	applyBytes    = 4 << 20  // largest size of the entries applied at once
)

// Check implements engine.Driver.
func Check(durability string, options map[string]string) error {
	if durability != "" && durability != "disk" {
		return fmt.Errorf("durability = %q: engine etcdraft always keeps its log on disk; use \"disk\"", durability)
	}
	_, err := settingsOf(&engine.Config{Options: options})
	return err
}

func settingsOf(c *engine.Config) (s settings, err error) {
	s = settings{
		heartbeat: cmp.Or(c.Heartbeat, 100*time.Millisecond), stallAfter: cmp.Or(c.StallAfter, 2*time.Second),
		entryBytes:   cmp.Or(c.EntryBytesMax, 4<<20),
		segmentBytes: 64 << 20, trailing: 10_000,
	}
	// A node gives the same two values to all its engines. For hashicorp/raft both are timeouts, so they are often equal.
	election := cmp.Or(c.Election, 10*s.heartbeat)
	if election < 2*s.heartbeat {
		s.heartbeat = max(election/5, time.Millisecond)
	}
	s.electionTick = max(2, int(election/s.heartbeat))
	for key, value := range c.Options {
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n < 0 {
			return s, fmt.Errorf("option %s = %q: expected a whole number", key, value)
		}
		switch key {
		case optionSegmentBytes:
			s.segmentBytes = n
		case optionTrailing:
			s.trailing = uint64(n)
		default:
			return s, fmt.Errorf("option %q: engine etcdraft has no such option; it has %s, %s", key, optionSegmentBytes, optionTrailing)
		}
	}
	return s, nil
}

func checkBootstrap(members []engine.Member, self engine.NodeID) error {
	m := engine.Membership{Members: members}
	if _, in := m.Find(self); !in || m.Voters() == 0 {
		return errors.New("bootstrap: expected a membership with a voter and with this node")
	}
	ids := map[uint64]engine.NodeID{}
	for _, x := range members {
		if other, taken := ids[raftID(x.ID)]; taken {
			return fmt.Errorf("bootstrap: nodes %q and %q have the same raft ID: rename one", other, x.ID)
		}
		ids[raftID(x.ID)] = x.ID
	}
	return nil
}
