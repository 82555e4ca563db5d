package vsrwire

import "github.com/diarchy/diarchy/vsrengine/vsr"

// HelloKind is the kind byte of a Hello. No vsr.Message has this kind.
const HelloKind = 0xF0

// Hello introduces one replica of a group to another, before they accept each other's
// messages. It says who the sender is, and what the sender remembers of the receiver's
// promises (D18).
type Hello struct {
	Group         [16]byte
	From, To      vsr.ID
	Incarnation   vsr.Nonce // random, and new at each start
	Boot          uint64    // number of this start
	Memory        bool      // durability is "memory"; all replicas need the same Memory, PipelineMax and BatchBytesMax
	PipelineMax   uint32
	BatchBytesMax uint32
	Recoveries    uint64 // how often the group was recovered after the loss of its majority
	Reply         bool   // this answers a hello

	// Known means that the sender remembers the receiver (To). Otherwise the fields below
	// are zero.
	Known           bool
	SeenIncarnation vsr.Nonce
	SeenBoot        uint64
	Seen            vsr.Witness
}

// Flags of a hello.
const (
	helloMemory = 1 << iota
	helloReply
	helloKnown
)

func appendHello(dst []byte, h *Hello) []byte {
	dst = append(dst, h.Group[:]...)
	dst = append(dst, HelloKind, bit(h.Memory, helloMemory)|bit(h.Reply, helloReply)|bit(h.Known, helloKnown))
	for _, x := range [...]uint64{uint64(h.From), uint64(h.To), h.Incarnation.Hi, h.Incarnation.Lo, h.Boot, h.Recoveries} {
		dst = le.AppendUint64(dst, x)
	}
	dst = le.AppendUint32(dst, h.PipelineMax)
	dst = le.AppendUint32(dst, h.BatchBytesMax)
	if !h.Known {
		return dst
	}
	seen := [...]uint64{h.SeenIncarnation.Hi, h.SeenIncarnation.Lo, h.SeenBoot, uint64(h.Seen.View), uint64(h.Seen.AckView), uint64(h.Seen.Acked)}
	for _, x := range seen {
		dst = le.AppendUint64(dst, x)
	}
	return dst
}

// hello decodes the rest of a hello, after its group and kind.
func (c *cursor) hello(group [16]byte) *Hello {
	f := c.flags(helloMemory | helloReply | helloKnown)
	h := &Hello{Group: group, Memory: f&helloMemory != 0, Reply: f&helloReply != 0, Known: f&helloKnown != 0}
	h.From, h.To = vsr.ID(c.u64()), vsr.ID(c.u64())
	h.Incarnation = c.nonce()
	h.Boot, h.Recoveries, h.PipelineMax, h.BatchBytesMax = c.u64(), c.u64(), c.u32(), c.u32()
	if h.Known {
		h.SeenIncarnation, h.SeenBoot = c.nonce(), c.u64()
		h.Seen = vsr.Witness{View: vsr.View(c.u64()), AckView: vsr.View(c.u64()), Acked: vsr.Op(c.u64())}
	}
	return h
}

func (c *cursor) nonce() vsr.Nonce { return vsr.Nonce{Hi: c.u64(), Lo: c.u64()} }
