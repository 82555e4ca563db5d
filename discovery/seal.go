package discovery

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"slices"

	"github.com/hashicorp/memberlist"
)

// The transport encrypts gossip, in the same format as memberlist. memberlist's own
// encryption is not used, because it has two limits: it cannot be turned on while memberlist
// runs, and it sends each message with one key only. So nodes would lose each other while
// their keys are being changed.
//
// With the transport, one common key is enough for two nodes, so their key files can be
// changed in any order. A packet is sent once with each key. A stream uses a key that the
// other node knows.

const (
	// sealedVersion begins every encrypted message: AES-GCM without padding.
	sealedVersion = 1
	// sealedBytes is how much encryption adds to a packet: the version, a nonce of 12
	// bytes and a tag of 16.
	sealedBytes = 1 + 12 + 16
	// packetKeysMax limits the number of keys with which a packet is sent.
	packetKeysMax = 4
	// streamBytesMax limits a message on a stream, as memberlist does for an encrypted one.
	streamBytesMax = 20 << 20
)

// Types of memberlist's messages.
const (
	typePing       = 0
	typeAck        = 2
	typePushPull   = 6
	typeCompound   = 7
	typeUser       = 8
	typeCompressed = 9
	typeEncrypted  = 10
	typeChecksum   = 12
	typeError      = 13
)

// These are memberlist's own error texts, because the other node's joinError looks for them.
var (
	errNoKey        = errors.New("no installed keys could decrypt the message")
	errEncrypted    = errors.New("remote state is encrypted and encryption is not configured")
	errNotEncrypted = errors.New("encryption is configured but remote state is not encrypted")
	errLabel        = errors.New("discarding a message with unacceptable label")
)

// gossipKey is a key, or the absence of encryption if aead is nil.
type gossipKey struct {
	aead cipher.AEAD
	name string
}

// keyring has the keys that a node accepts, and the pool's label. A keyring never changes.
type keyring struct {
	label string
	keys  []gossipKey
}

// newKeyring returns a keyring for Config.Keys.
func newKeyring(label string, keys [][]byte) (*keyring, error) {
	r := &keyring{label: label}
	if len(keys) == 0 {
		keys = [][]byte{nil}
	}
	for i, k := range keys {
		if slices.ContainsFunc(keys[:i], func(o []byte) bool { return bytes.Equal(o, k) }) {
			continue
		}
		added := gossipKey{name: KeyName(k)}
		if len(k) > 0 {
			block, err := aes.NewCipher(k)
			if err == nil {
				added.aead, err = cipher.NewGCMWithRandomNonce(block)
			}
			if err != nil {
				return nil, invalid("gossip key %d of %d: %v", i+1, len(keys), err)
			}
		}
		r.keys = append(r.keys, added)
	}
	return r, nil
}

// KeyName returns a name for a gossip key, so that people can compare keys: the beginning of
// the key's SHA-256 hash. The name does not reveal the key. Without a key it returns
// [Plain].
func KeyName(key []byte) string {
	if len(key) == 0 {
		return Plain
	}
	hash := sha256.Sum256(key)
	return hex.EncodeToString(hash[:4])
}

func (r *keyring) names() (out []string) {
	for _, k := range r.keys {
		out = append(out, k.name)
	}
	return out
}

// plain returns the keyring's entry for messages without encryption. It returns nil if
// such messages are refused.
func (r *keyring) plain() *gossipKey {
	i := slices.IndexFunc(r.keys, func(k gossipKey) bool { return k.aead == nil })
	if i < 0 {
		return nil
	}
	return &r.keys[i]
}

// seal appends the encrypted message to dst.
func (k *gossipKey) seal(dst, msg, authenticated []byte) []byte {
	return k.aead.Seal(append(dst, sealedVersion), nil, msg, authenticated)
}

// open decrypts a message and returns the key that fits; nil if there is none.
func (r *keyring) open(sealed, authenticated []byte) (*gossipKey, []byte) {
	if len(sealed) < sealedBytes || sealed[0] != sealedVersion {
		return nil, nil
	}
	for i := range r.keys {
		if k := &r.keys[i]; k.aead != nil {
			if msg, err := k.aead.Open(nil, nil, sealed[1:], authenticated); err == nil {
				return k, msg
			}
		}
	}
	return nil, nil
}

// packets returns the packets to send for one message: one for each key.
func (r *keyring) packets(msg []byte) (out [][]byte, err error) {
	for _, k := range r.keys[:min(len(r.keys), packetKeysMax)] {
		b := msg
		if k.aead != nil {
			b = k.seal(make([]byte, 0, len(msg)+sealedBytes), msg, []byte(r.label))
		}
		if b, err = memberlist.AddLabelHeaderToPacket(b, r.label); err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return out, nil
}

func (r *keyring) openPacket(b []byte) ([]byte, error) {
	b, label, err := memberlist.RemoveLabelHeaderFromPacket(b)
	switch {
	case err != nil:
		return nil, err
	case label != r.label:
		return nil, errLabel
	}
	if k, msg := r.open(b, []byte(label)); k != nil {
		return msg, nil
	}
	if r.plain() == nil {
		return nil, errNoKey
	}
	return b, nil
}

// sealedConn is a stream between two nodes. memberlist sends one message in each
// direction, by one call of Write.
type sealedConn struct {
	net.Conn
	ring *keyring
	// key encrypts what is sent. On an accepted connection it is nil until a message was
	// received. The answer uses the key of that message.
	key *gossipKey
	// refused reports an unreadable message. It is nil on a connection that was dialed.
	refused func(error)
	// received is the decrypted and screened message. received and err are nil until the first Read.
	received io.Reader
	err      error
}

func (c *sealedConn) Read(p []byte) (int, error) {
	if c.received == nil && c.err == nil {
		c.received, c.err = c.receive()
	}
	if c.err != nil {
		return 0, c.err
	}
	return c.received.Read(p)
}

func (c *sealedConn) receive() (io.Reader, error) {
	if c.refused == nil {
		return c.message(c.Conn)
	}
	from, label, err := memberlist.RemoveLabelHeaderFromStream(c.Conn)
	if err != nil {
		return nil, err
	}
	if label != c.ring.label {
		c.refused(errLabel)
		return nil, io.EOF
	}
	in, err := c.message(from)
	if errors.Is(err, errNoKey) || errors.Is(err, errEncrypted) || errors.Is(err, errNotEncrypted) {
		c.refused(err)
		c.key = &c.ring.keys[0]
		_, _ = c.Write(errorMessage(err))
		return nil, io.EOF // memberlist then closes the connection and logs nothing
	}
	return in, err
}

// errorMessage is memberlist's message {Error: text} in msgpack.
func errorMessage(err error) []byte {
	text := err.Error()
	return append([]byte{typeError, 0x81, 0xa5, 'E', 'r', 'r', 'o', 'r', 0xd9, byte(len(text))}, text...)
}

// message decrypts and screens what the other node sends.
func (c *sealedConn) message(from io.Reader) (io.Reader, error) {
	opened, err := c.open(from)
	if err != nil {
		return nil, err
	}
	msg, err := screenStream(opened)
	return bytes.NewReader(msg), err
}

func (c *sealedConn) open(from io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(from)
	first, err := buffered.Peek(1)
	if err != nil {
		return nil, err
	}
	plain := c.ring.plain()
	if first[0] != typeEncrypted {
		if plain == nil {
			return nil, errNotEncrypted
		}
		c.key = plain
		return buffered, nil
	}
	if plain != nil && len(c.ring.keys) == 1 {
		return nil, errEncrypted
	}
	head := make([]byte, 5)
	if _, err := io.ReadFull(buffered, head); err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(head[1:]))
	if size > streamBytesMax {
		return nil, errors.New("failed to receive: the encrypted message is too long")
	}
	sealed, err := io.ReadAll(io.LimitReader(buffered, size))
	if err != nil {
		return nil, err
	}
	if int64(len(sealed)) < size {
		return nil, io.ErrUnexpectedEOF
	}
	k, msg := c.ring.open(sealed, append(head, c.ring.label...))
	if k == nil {
		return nil, errNoKey
	}
	c.key = k
	return bytes.NewReader(msg), nil
}

func (c *sealedConn) Write(p []byte) (int, error) {
	if c.key == nil || c.key.aead == nil {
		return c.Conn.Write(p)
	}
	head := binary.BigEndian.AppendUint32([]byte{typeEncrypted}, uint32(len(p)+sealedBytes))
	authenticated := append(slices.Clone(head), c.ring.label...)
	if _, err := c.Conn.Write(c.key.seal(head, p, authenticated)); err != nil {
		return 0, err
	}
	return len(p), nil
}
