package streamnet

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/certs"
)

// The handshake of a connection between nodes: the dialing side sends a hello,
// the other answers with a hello of its own (welcome) or with a refusal. Each is
// one frame:
//
//	magic "DRCY", version u8, kind u8, length of the body u16, CRC-32C of the body u32, body
//
// hello:   plane u8, cluster 16 bytes, group 16 bytes, incarnation u32, from, to, name
// refusal: code u8, text
//
// Integers are big endian; "from", "to" and "name" are each a length u8 and bytes. In version 2 the
// rest of a hello is the stamp of a Vetter, and a welcome has the version of its hello. The
// frame and the refusal are the same in all versions, so that a node can read why a node
// with another version refuses it.
const (
	handshakeMagic    = "DRCY"
	handshakeVersion  = 1
	stampedVersion    = 2
	frameHeaderBytes  = 12
	frameBodyBytesMax = 1024
	helloFixedBytes   = 1 + 16 + 16 + 4
	nodeIDBytesMax    = 64
	nodeNameBytesMax  = 255
	reasonBytesMax    = 512
)

const (
	frameHello   = 1
	frameWelcome = 2
	frameRefusal = 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// refusal says why a node refuses a connection.
type refusal struct {
	code engine.RefusalCode
	text string
}

func refuse(code engine.RefusalCode, format string, args ...any) *refusal {
	return &refusal{code: code, text: fmt.Sprintf(format, args...)}
}

// reason returns the text that is sent to the other side and logged.
func (r *refusal) reason() string { return r.code.String() + ": " + r.text }

// hello describes a node and the connection that it wants.
type hello struct {
	plane       engine.Plane
	cluster     engine.UUID
	group       engine.UUID
	incarnation uint32
	from, to    engine.NodeID
	name        string
	stamped     bool // it has version 2
	stamp       string
}

// errNotOurs: the bytes do not begin with the frame's magic.
var errNotOurs = errors.New("not the peer protocol")

// errDamaged: the frame is malformed. For example, its length or checksum is wrong.
var errDamaged = errors.New("damaged handshake")

// frame is a received frame whose body is not decoded yet. A refusal is decoded whatever its
// version. A hello or welcome is decoded only if this program knows its version.
type frame struct {
	version, kind uint8
	body          []byte
}

// readFrame reads exactly one frame. It allocates a bounded amount for any input.
func readFrame(r io.Reader) (frame, error) {
	var head [frameHeaderBytes]byte
	if _, err := io.ReadFull(r, head[:len(handshakeMagic)]); err != nil {
		return frame{}, fmt.Errorf("read the handshake: %w", err)
	}
	if string(head[:len(handshakeMagic)]) != handshakeMagic {
		return frame{}, fmt.Errorf("%w: it begins with %q%s", errNotOurs, head[:len(handshakeMagic)], guessProtocol(head[:]))
	}
	if _, err := io.ReadFull(r, head[len(handshakeMagic):]); err != nil {
		return frame{}, fmt.Errorf("read the handshake: %w", err)
	}
	length := int(binary.BigEndian.Uint16(head[6:]))
	if length > frameBodyBytesMax {
		return frame{}, fmt.Errorf("%w: %d bytes, at most %d are allowed", errDamaged, length, frameBodyBytesMax)
	}
	f := frame{version: head[4], kind: head[5], body: make([]byte, length)}
	if _, err := io.ReadFull(r, f.body); err != nil {
		return frame{}, fmt.Errorf("read the handshake: %w", err)
	}
	if crc32.Checksum(f.body, castagnoli) != binary.BigEndian.Uint32(head[8:]) {
		return frame{}, fmt.Errorf("%w: wrong checksum", errDamaged)
	}
	return f, nil
}

// guessProtocol recognises the protocols that are sent to this port by mistake.
func guessProtocol(head []byte) string {
	switch {
	case head[0] >= 0x14 && head[0] <= 0x17 && head[1] == 3:
		return " (that is TLS, which must be configured on both sides)"
	case strings.HasPrefix(string(head), "GET ") || strings.HasPrefix(string(head), "POST") ||
		strings.HasPrefix(string(head), "HTTP") || strings.HasPrefix(string(head), "PRI "):
		return " (that is HTTP; did you mean the client port?)"
	}
	return ""
}

func encodeFrame(kind uint8, body []byte) []byte { return frame{handshakeVersion, kind, body}.encode() }

func (f frame) encode() []byte {
	out := make([]byte, 0, frameHeaderBytes+len(f.body))
	out = append(out, handshakeMagic...)
	out = append(out, f.version, f.kind)
	out = binary.BigEndian.AppendUint16(out, uint16(len(f.body)))
	out = binary.BigEndian.AppendUint32(out, crc32.Checksum(f.body, castagnoli))
	return append(out, f.body...)
}

func (h hello) encode(kind uint8) []byte {
	b := make([]byte, 0, helloFixedBytes+3+len(h.from)+len(h.to)+len(h.name))
	b = append(b, byte(h.plane))
	b = append(b, h.cluster[:]...)
	b = append(b, h.group[:]...)
	b = binary.BigEndian.AppendUint32(b, h.incarnation)
	for _, s := range []string{string(h.from), string(h.to), h.name} {
		b = append(append(b, byte(len(s))), s...)
	}
	if h.stamped {
		return frame{stampedVersion, kind, append(b, h.stamp...)}.encode()
	}
	return encodeFrame(kind, b)
}

func (r *refusal) encode() []byte {
	text := r.text
	if len(text) > reasonBytesMax {
		text = text[:reasonBytesMax]
	}
	return encodeFrame(frameRefusal, append([]byte{byte(r.code)}, text...))
}

// isKnown reports whether this program can decode a hello or welcome of the frame's version.
func (f frame) isKnown() bool { return f.version == handshakeVersion || f.version == stampedVersion }

func decodeHello(f frame) (h hello, err error) {
	b := f.body
	if len(b) < helloFixedBytes {
		return h, fmt.Errorf("%w: a hello of %d bytes", errDamaged, len(b))
	}
	h.plane = engine.Plane(b[0])
	copy(h.cluster[:], b[1:17])
	copy(h.group[:], b[17:33])
	h.incarnation = binary.BigEndian.Uint32(b[33:])
	rest := b[helloFixedBytes:]
	var fields [3]string
	for i, limit := range [3]int{nodeIDBytesMax, nodeIDBytesMax, nodeNameBytesMax} {
		if len(rest) == 0 || int(rest[0]) > limit || int(rest[0]) > len(rest)-1 {
			return hello{}, fmt.Errorf("%w: a name is cut short or too long", errDamaged)
		}
		n := int(rest[0])
		fields[i], rest = string(rest[1:1+n]), rest[1+n:]
		if !isPlain(fields[i]) {
			return hello{}, fmt.Errorf("%w: a name is not plain text", errDamaged)
		}
	}
	if h.stamped = f.version == stampedVersion; h.stamped {
		h.stamp = string(rest)
	} else if len(rest) > 0 {
		return hello{}, fmt.Errorf("%w: %d bytes too many", errDamaged, len(rest))
	}
	h.from, h.to, h.name = engine.NodeID(fields[0]), engine.NodeID(fields[1]), fields[2]
	if h.from == "" || h.to == "" {
		return hello{}, fmt.Errorf("%w: it names no node", errDamaged)
	}
	return h, nil
}

// isPlain reports whether a text is valid UTF-8 and has only printable characters.
func isPlain(s string) bool {
	return strings.ToValidUTF8(s, "") == s && strings.IndexFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) < 0
}

func decodeRefusal(b []byte) (refusal, error) {
	if len(b) < 1 || len(b) > 1+reasonBytesMax {
		return refusal{}, fmt.Errorf("%w: a refusal of %d bytes", errDamaged, len(b))
	}
	text := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, string(b[1:]))
	return refusal{code: engine.RefusalCode(b[0]), text: text}, nil
}

// sameCluster checks the clusters of both nodes. A node that is still forming a cluster
// has none. Such a node and a node of a formed cluster may connect only for the peer
// service (PlanePeer).
func sameCluster(p engine.Plane, here, there engine.UUID) *refusal {
	none := engine.UUID{}
	if here == there || (p == engine.PlanePeer && (here == none || there == none)) {
		return nil
	}
	say := func(u engine.UUID) string {
		if u == none {
			return "in none yet"
		}
		return "in " + u.String()
	}
	return refuse(engine.RefusedCluster, "this node is %s, the caller is %s", say(here), say(there))
}

// checkFit checks that an id and a name fit into a hello.
func checkFit(id engine.NodeID, name string) error {
	if id == "" || len(id) > nodeIDBytesMax || !isPlain(string(id)) {
		return fmt.Errorf("the node id %q must be plain text of 1 to %d bytes", id, nodeIDBytesMax)
	}
	if len(name) > nodeNameBytesMax || !isPlain(name) {
		return fmt.Errorf("the node name %q must be plain text of at most %d bytes", name, nodeNameBytesMax)
	}
	return nil
}

// TLS authenticates both ends of a connection between nodes. Server must require and verify
// the caller's certificate. Client must verify that a trusted authority has signed the
// other side's certificate. Net itself checks that the certificate is a node's certificate
// and has the right node's name (see internal/base/certs for the names).
type TLS struct {
	Server, Client *tls.Config
}

// check returns an error if the settings do not authenticate both sides, or if this node's
// certificate is not for a node with the given name.
func (t *TLS) check(name string) error {
	if t.Server == nil || t.Client == nil {
		return errors.New("TLS between nodes needs settings for both directions")
	}
	if t.Server.ClientAuth != tls.RequireAndVerifyClientCert {
		return errors.New("TLS between nodes must require and verify client certificates")
	}
	if t.Client.InsecureSkipVerify && t.Client.VerifyConnection == nil && t.Client.VerifyPeerCertificate == nil {
		return errors.New("TLS between nodes must verify the other side's certificate")
	}
	if len(t.Server.Certificates) == 0 || t.Server.Certificates[0].Leaf == nil {
		return nil // a callback provides the certificate; the other side will check it
	}
	is, err := certs.RequireNode(t.Server.Certificates[0].Leaf)
	if err != nil {
		return err
	}
	if is != name {
		return fmt.Errorf("the certificate is for node %q and this node is %q", is, name)
	}
	return nil
}

// client returns the TLS settings for dialing addr. If the settings verify the host name
// but have no ServerName, the result has addr's host as ServerName.
func (t *TLS) client(addr net.Addr) *tls.Config {
	if t.Client.InsecureSkipVerify || t.Client.ServerName != "" {
		return t.Client
	}
	c := t.Client.Clone()
	c.ServerName = addr.String()
	if host, _, err := net.SplitHostPort(addr.String()); err == nil {
		c.ServerName = host
	}
	return c
}

// certifiedName returns the name of the node in the other side's verified certificate.
func certifiedName(c *tls.Conn) (string, *refusal) {
	state := c.ConnectionState()
	if state.Version < tls.VersionTLS13 {
		return "", refuse(engine.RefusedIdentity, "TLS 1.3 is needed")
	}
	if len(state.PeerCertificates) == 0 {
		return "", refuse(engine.RefusedIdentity, "no certificate was shown")
	}
	name, err := certs.RequireNode(state.PeerCertificates[0])
	if err != nil {
		return "", refuse(engine.RefusedIdentity, "%s", err)
	}
	return name, nil
}

// errTooManyBytes: the caller sent more bytes than a handshake needs.
var errTooManyBytes = errors.New("more bytes than a handshake has")

// handshakeBytesMax limits the bytes read from a connection before the other side is
// identified. It is enough for a TLS handshake with a chain of certificates, and limits
// the memory that an unknown caller can use.
const handshakeBytesMax = 16 << 10

// guard limits a handshake's bytes, its total time, and the time without a byte. TLS runs
// on top of it.
type guard struct {
	net.Conn
	lifted atomic.Bool
	left   int           // how many more bytes may be read
	idle   time.Duration // the longest time allowed between two bytes
	until  time.Time
}

func (g *guard) Read(p []byte) (int, error) {
	if g.lifted.Load() {
		return g.Conn.Read(p)
	}
	if g.left <= 0 {
		return 0, errTooManyBytes
	}
	by := time.Now().Add(g.idle)
	if by.After(g.until) {
		by = g.until
	}
	if err := g.Conn.SetReadDeadline(by); err != nil {
		return 0, err
	}
	n, err := g.Conn.Read(p[:min(len(p), g.left)])
	g.left -= n
	return n, err
}

// lift removes the limits and the deadlines.
func (g *guard) lift() error {
	g.lifted.Store(true)
	return g.Conn.SetDeadline(time.Time{})
}
