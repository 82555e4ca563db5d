package discovery

import (
	"bytes"
	"compress/lzw"
	"errors"
	"fmt"
	"io"
	"strings"
)

// memberlist v0.6.0 trusts what it receives. It panics on a short list of versions and on an empty
// compressed message, decompresses without a limit, and allocates whatever length a message claims. So does its
// decoder of msgpack. On a node without a gossip key, anybody can send such a message.
//
// So the transport screens each message, after decrypting it. A message passes only if it has the shape that
// memberlist itself sends, and all the bytes that it announces.

const (
	// The limits for a message after decompression. The first is the most that a datagram holds, and the second is enough
	// for a thousand members. Only release 1c9bfe5 compresses, and its nodes must be recognized to be refused by name.
	inflatedPacketBytesMax = 64 << 10
	inflatedStreamBytesMax = 1 << 20
	// versionsLen is the length of a member's list of protocol versions.
	versionsLen = 6
)

var errMalformed = errors.New("malformed gossip")

// screenPacket returns an error if memberlist must not see the packet. From the outside, its layers are a checksum,
// compression, and a compound of messages. Each is optional.
func screenPacket(b []byte) error {
	if len(b) >= 5 && b[0] == typeChecksum {
		b = b[5:]
	}
	s := &scanner{from: bytes.NewReader(b)}
	kind := s.number(1)
	if kind == typeCompressed {
		s.inflate(inflatedPacketBytesMax)
		kind = s.number(1)
	}
	if kind != typeCompound {
		s.packetBody(kind)
		return s.err
	}
	sizes := make([]uint64, s.number(1))
	for i := range sizes {
		sizes[i] = s.number(2)
	}
	for _, size := range sizes {
		part := &scanner{from: bytes.NewReader(s.next(size)), err: s.err}
		part.packetBody(part.number(1))
		s.err = part.err
	}
	return s.err
}

// screenStream reads one message, and returns it decompressed if memberlist may see it. It reads no
// further, because the sender waits for an answer. Of an unknown message it returns only the type, which memberlist refuses.
func screenStream(from io.Reader) ([]byte, error) {
	s := &scanner{from: from}
	kind := s.number(1)
	if kind == typeCompressed {
		s.inflate(inflatedStreamBytesMax)
		kind = s.number(1)
	}
	switch kind {
	case typePing, typeAck, typeError:
		s.fields()
	case typeUser:
		s.next(s.fields()["UserMsgLen"].number)
	case typePushPull:
		head := s.fields()
		for n := head["Nodes"].number; n > 0 && s.err == nil; n-- {
			if len(s.fields()["Vsn"].bytes) < versionsLen {
				s.refuse("a member's list of versions is too short")
			}
		}
		s.next(head["UserStateLen"].number)
	}
	return s.read.Bytes(), s.err
}

// scanner reads a message. Its buffer grows only as bytes arrive. After the first error, its methods return zero values.
type scanner struct {
	from io.Reader
	read bytes.Buffer
	err  error
}

func (s *scanner) refuse(why string) {
	if s.err == nil {
		s.err = fmt.Errorf("%w: %s", errMalformed, why)
	}
}

func (s *scanner) next(n uint64) []byte {
	at := s.read.Len()
	if n > uint64(streamBytesMax-at) {
		s.refuse("it is too long")
	}
	if s.err != nil {
		return nil
	}
	if _, err := io.CopyN(&s.read, s.from, int64(n)); errors.Is(err, io.EOF) {
		s.refuse("it ends early")
	} else {
		s.err = err
	}
	return s.read.Bytes()[at:]
}

// number reads a big-endian integer.
func (s *scanner) number(size uint64) (n uint64) {
	for _, b := range s.next(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

// inflate reads the body of a compressed message. The scanner then starts again, with the message inside.
func (s *scanner) inflate(bytesMax int64) {
	packed := bytes.NewReader(s.fields()["Buf"].bytes)
	msg, err := io.ReadAll(io.LimitReader(lzw.NewReader(packed, lzw.LSB, 8), bytesMax+1))
	if err != nil {
		s.refuse("it cannot be decompressed")
	} else if int64(len(msg)) > bytesMax {
		s.refuse("it is too long after decompression")
	}
	s.from = bytes.NewReader(msg)
	s.read.Reset()
}

// packetBody reads a message of a packet after its type. A short list of versions is harmless
// here: memberlist ignores it in an "alive" message, because the pool sets Config.Alive.
func (s *scanner) packetBody(kind uint64) {
	switch kind {
	case typeUser: // the rest is ours: see departure.go
	case typeCompound, typeCompressed:
		s.refuse("its layers are nested")
	default:
		s.fields()
	}
}

// value is a number or a string of bytes.
type value struct {
	number uint64
	bytes  []byte
}

// fields reads one of memberlist's structs: in msgpack, a short map from names to plain values.
// If a name is repeated, the last value counts, as in memberlist.
func (s *scanner) fields() map[string]value {
	head := s.number(1)
	if head&0xf0 != 0x80 {
		s.refuse("it has no map of fields")
		return nil
	}
	out := map[string]value{}
	for range head & 0x0f {
		// With other bytes in a name, memberlist's decoder can take it for another name.
		name := string(s.value().bytes)
		if name == "" || strings.ContainsFunc(name, func(r rune) bool { return r < '0' || r > 'z' }) {
			s.refuse("a field has an invalid name")
		}
		out[name] = s.value()
	}
	return out
}

func (s *scanner) value() (v value) {
	switch tag := s.number(1); {
	case tag < 0x80: // a small integer
		v.number = tag
	case tag == 0xc0, tag == 0xc2, tag == 0xc3: // nil, false, true
	case tag >= 0xcc && tag <= 0xd3: // integers of 1 to 8 bytes; a negative one counts as large
		v.number = s.number(1 << (tag & 3))
	case tag >= 0xa0 && tag <= 0xbf: // a short string
		v.bytes = s.next(tag & 0x1f)
	case tag >= 0xd9 && tag <= 0xdb: // strings with a length of 1 to 4 bytes
		v.bytes = s.next(s.number(1 << (tag - 0xd9)))
	case tag >= 0xc4 && tag <= 0xc6: // the same for binary data
		v.bytes = s.next(s.number(1 << (tag - 0xc4)))
	default:
		s.refuse("a field has an unknown type")
	}
	return v
}
