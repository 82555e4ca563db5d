package node

import (
	"encoding/binary"
	"reflect"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/codec"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// A Packet is an encoded message.
type Packet struct {
	To protocol.ID
	// Data is the message's purpose (1 byte) and number (4 bytes), which are for the trace, and then the message.
	Data []byte
	// Snapshot, if not nil, is to be sent with the message.
	Snapshot *Snapshot
	codec.Summary
}

// Purpose returns what the message is for.
func (p *Packet) Purpose() engine.TracePurpose { return purposes[p.Data[0]] }

// A Message is a decoded Packet.
type Message struct {
	From protocol.ID
	Body any

	purpose engine.TracePurpose
	number  uint32
}

const packetHeadBytes = 5

var purposes = []engine.TracePurpose{"", engine.PurposeReplication, engine.PurposeElection, engine.PurposeHeartbeat}

func (n *Node) encode(to protocol.ID, m any) Packet {
	require(n.isMember(to), "a message is sent to %d, which is no member", to)
	data, summary, err := n.c.Codec.Append(make([]byte, packetHeadBytes, 64), m)
	require(err == nil, "a message cannot be sent: %v", err)
	require(len(data) <= n.c.MessageBytesMax, "a message %s has %d bytes, and the limit is %d: send fewer entries at once", summary.Name, len(data), n.c.MessageBytesMax)
	return Packet{To: to, Data: data, Summary: summary}
}

// stamp fills in the head of a packet. A message has the purpose of what caused it, except that
// a leader's commands, and the first messages of a new leader, are for replication. So a protocol need not declare anything.
func (n *Node) stamp(p *Packet, purpose engine.TracePurpose) {
	switch {
	case p.Snapshot != nil:
		purpose = ""
	case n.reported.Role == protocol.Leader && (p.Values > 0 || n.shown.Role != protocol.Leader):
		purpose = engine.PurposeReplication
	}
	n.packets++
	p.Data[0] = byte(slices.Index(purposes, purpose))
	binary.LittleEndian.PutUint32(p.Data[1:], uint32(n.packets))
}

// Decode decodes the Data of a Packet. It may be called by any goroutine. The message refers to data.
func Decode(c *codec.Codec, from protocol.ID, data []byte) (Message, error) {
	if len(data) < packetHeadBytes || int(data[0]) >= len(purposes) {
		return Message{}, codec.ErrMalformed
	}
	body, err := c.Decode(data[packetHeadBytes:])
	return Message{From: from, Body: body, purpose: purposes[data[0]], number: binary.LittleEndian.Uint32(data[1:])}, err
}

// send lets packets leave.
func (n *Node) send(packets []Packet) {
	for _, p := range packets {
		if p.To == n.c.Self {
			n.toSelf = append(n.toSelf, p)
			continue
		}
		n.out.Packets = append(n.out.Packets, p)
		n.trace(engine.TraceEvent{
			Kind: engine.TraceSent, Name: p.Name, Peer: n.c.Members[p.To-1], Purpose: p.Purpose(), Seq: uint64(binary.LittleEndian.Uint32(p.Data[1:])),
			Commands: p.Values, Payload: p.ValueBytes - p.Values*valueHeadBytes, Bytes: len(p.Data),
		})
	}
}

func (n *Node) traceReceived(m Message) {
	if n.c.Trace != nil {
		n.c.Trace(engine.TraceEvent{Kind: engine.TraceReceived, Name: reflect.TypeOf(m.Body).Name(), Peer: n.c.Members[m.From-1], Purpose: m.purpose, Seq: uint64(m.number)})
	}
}
