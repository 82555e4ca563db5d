package discovery

import (
	"bytes"
	"compress/lzw"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/hashicorp/memberlist"
)

const typeAlive = 4

// packed returns a map in msgpack, from names and values. A []byte is already encoded.
func packed(pairs ...any) []byte {
	b := []byte{0x80 | byte(len(pairs)/2)}
	for _, v := range pairs {
		switch v := v.(type) {
		case int:
			b = binary.BigEndian.AppendUint64(append(b, 0xd3), uint64(v))
		case string:
			b = append(binary.BigEndian.AppendUint32(append(b, 0xdb), uint32(len(v))), v...)
		case []byte:
			b = append(b, v...)
		}
	}
	return b
}

func message(kind byte, parts ...[]byte) []byte {
	return append([]byte{kind}, slices.Concat(parts...)...)
}

func compressed(msg []byte) []byte {
	var b bytes.Buffer
	w := lzw.NewWriter(&b, lzw.LSB, 8)
	w.Write(msg)
	w.Close()
	return message(typeCompressed, packed("Algo", 0, "Buf", b.String()))
}

func compound(parts ...[]byte) []byte {
	head := []byte{byte(len(parts))}
	for _, p := range parts {
		head = binary.BigEndian.AppendUint16(head, uint16(len(p)))
	}
	return message(typeCompound, head, slices.Concat(parts...))
}

func checksummed(msg []byte) []byte { return message(typeChecksum, make([]byte, 4), msg) }

// joinOf is the message of a node that joins, with one member.
func joinOf(member ...any) []byte {
	return message(typePushPull, packed("Nodes", 1, "Join", []byte{0xc3}), packed(member...))
}

func userMessage(size int) []byte {
	return message(typeUser, packed("UserMsgLen", size), make([]byte, size))
}

const goodVersions = "\x01\x05\x02\x01\x01\x01"

var (
	goodPing = message(typePing, packed("SeqNo", 1))
	// The decoder would allocate 4 GiB for the first value, and 256 KiB for the second.
	hugeExtension = message(typePing, packed("Other", []byte{0xc9, 0xff, 0xff, 0xff, 0xff, 1}))
	hugeString    = message(typePing, packed("Node", []byte{0xdb, 0, 0xff, 0xff, 0xff}))
)

// badMessage is one that memberlist v0.6.0 must not see, with a part of the reason.
type badMessage struct {
	name, why string
	bytes     []byte
}

func badStreams() []badMessage {
	return []badMessage{
		{"short versions", "versions", joinOf("Vsn", goodVersions[:5])},
		{"no versions", "versions", joinOf("Name", "n2")},
		{"short versions after good ones", "versions", joinOf("Vsn", goodVersions, "Vsn", "\x01")},
		{"short versions, compressed", "versions", compressed(joinOf("Vsn", "\x01"))},
		{"a member as an array", "no map", message(typePushPull, packed("Nodes", 1), []byte{0x90})},
		{"a name with the decoder's separator", "invalid name", joinOf("Vsn", goodVersions, "Vsn\xff", "\x01")},
		{"a huge user message", "too long", message(typeUser, packed("UserMsgLen", 1<<62))},
		{"a missing user message", "ends early", message(typeUser, packed("UserMsgLen", 1<<20))},
		{"missing members", "ends early", message(typePushPull, packed("Nodes", 1<<20))},
		{"a missing state", "ends early", message(typePushPull, packed("UserStateLen", 1<<20))},
		{"empty, compressed", "ends early", compressed(nil)},
		{"corrupt, compressed", "cannot be decompressed", message(typeCompressed, packed("Buf", "\xff\xff\xff"))},
		{"long, compressed", "after decompression", compressed(userMessage(inflatedStreamBytesMax))},
		{"a huge extension", "unknown type", hugeExtension},
		{"a huge string", "ends early", hugeString},
	}
}

func badPackets() []badMessage {
	long := compressed(message(typeUser, make([]byte, inflatedPacketBytesMax)))
	return []badMessage{
		{"long, compressed", "after decompression", long},
		{"the same with a checksum", "after decompression", checksummed(long)},
		{"the same in a compound", "nested", compound(long, goodPing)},
		{"compressed twice", "nested", compressed(compressed(goodPing))},
		{"a compound in a compound", "nested", compound(compound(goodPing))},
		{"a short compound", "ends early", compound(goodPing, goodPing)[:8]},
		{"a huge extension", "unknown type", hugeExtension},
		{"a huge string in a compound", "ends early", compressed(compound(goodPing, hugeString))},
	}
}

func mustKeyring(t *testing.T, keys ...[]byte) *keyring {
	t.Helper()
	ring, err := newKeyring("", keys)
	if err != nil {
		t.Fatal(err)
	}
	return ring
}

// sentWith returns the bytes that a node with the keyring's first key sends on a stream.
func sentWith(ring *keyring, msg []byte) []byte {
	ours, theirs := net.Pipe()
	go func() {
		defer ours.Close()
		(&sealedConn{Conn: ours, ring: ring, key: &ring.keys[0]}).Write(msg)
	}()
	b, _ := io.ReadAll(theirs)
	return b
}

// readWith returns what memberlist reads from a stream, and why the transport refuses it.
func readWith(ring *keyring, accepted bool, sent []byte) (got []byte, why error) {
	c := &sealedConn{Conn: fixedConn{in: bytes.NewReader(sent)}, ring: ring}
	if accepted {
		c.refused = func(err error) { why = err }
	}
	got, err := io.ReadAll(c)
	return got, errors.Join(why, err)
}

// A node with a gossip key refuses these messages before it looks at them: in packets, in requests, and in answers.
func TestNothingReachesMemberlistWithoutTheKey(t *testing.T) {
	ours := mustKeyring(t, mustKeys(t, Keygen())...)
	for sender, want := range map[*keyring]error{mustKeyring(t): errNotEncrypted, mustKeyring(t, mustKeys(t, Keygen())...): errNoKey} {
		for _, m := range badPackets() {
			packets, _ := sender.packets(m.bytes)
			if got, err := ours.openPacket(packets[0]); got != nil || !errors.Is(err, errNoKey) {
				t.Errorf("packet %q with the key %v: %d bytes pass, %v", m.name, sender.names(), len(got), err)
			}
		}
		for _, m := range badStreams() {
			for _, accepted := range []bool{true, false} {
				if got, err := readWith(ours, accepted, sentWith(sender, m.bytes)); len(got) > 0 || !errors.Is(err, want) {
					t.Errorf("stream %q with the key %v: %d bytes pass, %v", m.name, sender.names(), len(got), err)
				}
			}
		}
	}
}

func TestBadMessagesAreRefused(t *testing.T) {
	check := func(m badMessage, err error) {
		t.Helper()
		if !errors.Is(err, errMalformed) || !strings.Contains(err.Error(), m.why) {
			t.Errorf("%s: %v, expected %q", m.name, err, m.why)
		}
	}
	for _, m := range badPackets() {
		check(m, screenPacket(m.bytes))
	}
	for _, ring := range []*keyring{mustKeyring(t), mustKeyring(t, mustKeys(t, Keygen())...)} {
		for _, m := range badStreams() {
			for _, accepted := range []bool{true, false} {
				got, err := readWith(ring, accepted, sentWith(ring, m.bytes))
				check(m, err)
				if len(got) > 0 {
					t.Errorf("%s: %d bytes pass", m.name, len(got))
				}
			}
		}
	}
}

func TestGoodMessagesPass(t *testing.T) {
	user := message(typeUser, make([]byte, inflatedPacketBytesMax-1))
	for i, b := range [][]byte{goodPing, compressed(user), checksummed(compressed(compound(goodPing, user[:9], goodPing)))} {
		if err := screenPacket(b); err != nil {
			t.Errorf("packet %d: %v", i, err)
		}
	}
	for i, b := range [][]byte{goodPing, errorMessage(errNoKey), joinOf("Vsn", goodVersions), userMessage(100_000)} {
		for _, sent := range [][]byte{b, compressed(b)} {
			// What follows a message is not screened, so it must not pass.
			if got, err := screenStream(bytes.NewReader(slices.Concat(sent, hugeString))); err != nil || !bytes.Equal(got, b) {
				t.Errorf("stream %d: %d of %d bytes pass, %v", i, len(got), len(b), err)
			}
		}
	}
	// Inside a compressed message, memberlist gets to see no more than the type of another.
	if got, _ := screenStream(bytes.NewReader(compressed(compressed(nil)))); len(got) > 1 {
		t.Errorf("%d bytes pass", len(got))
	}
}

// packetSockets deliver the packets that a test gives them.
type packetSockets struct {
	Sockets
	in chan *memberlist.Packet
}

func (s packetSockets) PacketCh() <-chan *memberlist.Packet { return s.in }
func (packetSockets) StreamCh() <-chan net.Conn             { return nil }
func (packetSockets) Shutdown() error                       { return nil }

func TestBadPacketsAreDroppedAndCounted(t *testing.T) {
	bad, met := badPackets(), mustMetrics()
	sockets := packetSockets{in: make(chan *memberlist.Packet, len(bad)+1)}
	for _, m := range bad {
		sockets.in <- &memberlist.Packet{Buf: m.bytes}
	}
	sockets.in <- &memberlist.Packet{Buf: goodPing}
	tr := newTransport(sockets, mustKeyring(t), log.New(newLogFilter(io.Discard, met), "", 0), nil)
	defer tr.Shutdown()
	if p := <-tr.PacketCh(); !bytes.Equal(p.Buf, goodPing) {
		t.Errorf("memberlist gets %x", p.Buf)
	}
	if n := figure(t, met.refused[refusedMalformed]); int(n) != len(bad) {
		t.Errorf("%v of %d are counted", n, len(bad))
	}
}

// Without the screen, the first of these streams ends the process.
func TestNodeWithoutAKeySurvivesBadMessages(t *testing.T) {
	var logged syncBuffer
	c := patient("n1")
	c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	a := start(t, c)
	for _, m := range badStreams() {
		conn, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(mustAddr(a.gossipAddr())))
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(eventually.Patience))
		conn.Write(m.bytes)
		conn.CloseWrite()
		io.Copy(io.Discard, conn) // until the node closes the connection
		conn.Close()
	}
	if n := figure(t, a.metrics.refused[refusedMalformed]); int(n) != len(badStreams()) {
		t.Errorf("%v of %d are counted", n, len(badStreams()))
	}

	// The screen leaves this one to memberlist.
	u, err := net.Dial("udp", a.gossipAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	shows(t, "a packet with short versions is ignored", func() (bool, string) {
		u.Write(message(typeAlive, packed("Incarnation", 1, "Node", "n3", "Addr", "\x7f\x00\x00\x01", "Port", int(mustAddr(a.gossipAddr()).Port()), "Vsn", "\x01")))
		return strings.Contains(logged.String(), "Vsn is not present"), logged.String()
	})
	sees(t, start(t, patient("n2", a)), "n1=alive n2=alive")
}

func FuzzScreen(f *testing.F) {
	for _, m := range slices.Concat(badPackets(), badStreams()) {
		f.Add(m.bytes)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_ = screenPacket(b)
		if got, _ := screenStream(bytes.NewReader(b)); len(got) > max(len(b), inflatedStreamBytesMax) {
			t.Errorf("%d bytes became %d", len(b), len(got))
		}
	})
}
