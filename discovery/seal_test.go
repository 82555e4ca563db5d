package discovery

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/hashicorp/memberlist"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Two nodes understand each other if and only if they have at least one key in common, in
// whatever order their files list the keys.
func TestOneCommonKeyIsEnough(t *testing.T) {
	k1, k2, k3 := mustKeys(t, Keygen())[0], mustKeys(t, Keygen())[0], mustKeys(t, Keygen())[0]
	var plain []byte
	files := [][][]byte{{k1}, {k1, k2}, {k2, k1}, {k2}, {k3, k2}, {k1, plain}, {plain, k1}, {plain}, {}}
	var pools []*Pool
	for i, keys := range files {
		c := config(fmt.Sprintf("n%d", i))
		c.Keys, c.Label = keys, "blue"
		pools = append(pools, start(t, c))
	}
	for i, a := range pools {
		for j, b := range pools {
			if i == j {
				continue
			}
			common := slices.ContainsFunc(a.Keys(), func(k string) bool { return slices.Contains(b.Keys(), k) })
			if got := heard(t, a, b); got != common {
				t.Errorf("a packet from a node with the keys %v to one with %v arrives: %v", a.Keys(), b.Keys(), got)
			}
			_, err := a.list.Load().Join([]string{b.gossipAddr()})
			if (err == nil) != common {
				t.Errorf("a node with the keys %v joins one with %v: %v", a.Keys(), b.Keys(), err)
			}
		}
	}
}

// heard reports whether the second node can read one of the packets that the first node sends.
func heard(t *testing.T, a, b *Pool) bool {
	t.Helper()
	packets, err := a.transport.ring.Load().packets([]byte("hello"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(packets, func(p []byte) bool {
		got, err := b.transport.ring.Load().openPacket(p)
		return err == nil && string(got) == "hello"
	})
}

// Earlier releases let memberlist encrypt. They must understand this release.
func TestMemberlistUnderstandsUs(t *testing.T) {
	for name, keys := range map[string][][]byte{"encrypted": mustKeys(t, Keygen()), "plain": nil} {
		t.Run(name, func(t *testing.T) {
			c := patient("n1")
			c.Label, c.Keys = "blue", keys
			ours := start(t, c)
			m := memberlist.DefaultLANConfig()
			m.Name, m.Label, m.BindAddr, m.BindPort, m.ProbeTimeout = "n2", "blue", "127.0.0.1", 0, 5*time.Second
			m.DelegateProtocolMin, m.DelegateProtocolMax, m.DelegateProtocolVersion = 1, 1, 1
			m.Logger = slog.NewLogLogger(slog.DiscardHandler, 0)
			if keys != nil {
				m.SecretKey = keys[0]
			}
			theirs, err := memberlist.Create(m)
			if err != nil {
				t.Fatal(err)
			}
			defer theirs.Shutdown()
			if _, err := theirs.Join([]string{ours.gossipAddr()}); err != nil || theirs.NumMembers() != 2 {
				t.Errorf("memberlist joins our node: %v, %d members", err, theirs.NumMembers())
			}
			if _, err := ours.list.Load().Join([]string{theirs.LocalNode().Address()}); err != nil {
				t.Errorf("our node joins memberlist: %v", err)
			}
			eventually.NoError(t, "our node answers a ping by UDP", func() error {
				_, err := theirs.Ping("n1", net.UDPAddrFromAddrPort(mustAddr(ours.gossipAddr())))
				return err
			})
		})
	}
}

// syncBuffer is a log that several goroutines write.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func TestLastKeyIsKept(t *testing.T) {
	c := config("n1")
	c.KeyFile, c.KeepsKey = filepath.Join(t.TempDir(), "key"), true
	writeFile(t, c.KeyFile, Keygen()+"\n"+Plain)
	p := start(t, c)
	writeFile(t, c.KeyFile+".plain", Plain)
	for _, file := range []string{"", c.KeyFile + ".plain"} {
		if err := p.SetKeyFile(file); err == nil || len(p.Keys()) != 2 {
			t.Errorf("%q leaves the keys %v: %v", file, p.Keys(), err)
		}
	}
}

func TestKeyFileIsFollowed(t *testing.T) {
	k1, k2 := Keygen(), Keygen()
	name := func(k string) string { return KeyName(mustKeys(t, k)[0]) }
	var log syncBuffer
	c := config("n1")
	c.KeyFile, c.Logger = filepath.Join(t.TempDir(), "key"), slog.New(slog.NewTextHandler(&log, nil))
	writeFile(t, c.KeyFile, k1)
	p := start(t, c)
	has := func(want ...string) {
		t.Helper()
		shows(t, fmt.Sprintf("the node uses %v", want), func() (bool, string) {
			notify.Poke(p.members.dirty)
			return slices.Equal(p.Keys(), want), fmt.Sprint(p.Keys())
		})
	}
	has(name(k1))
	writeFile(t, c.KeyFile, k2+"\n"+k1)
	has(name(k2), name(k1))
	writeFile(t, c.KeyFile, k2+"\nnonsense!")
	shows(t, "the log says why the file is not used", func() (bool, string) {
		notify.Poke(p.members.dirty)
		return strings.Contains(log.String(), "line 2: not base64"), log.String()
	})
	has(name(k2), name(k1))
	if err := p.SetKeyFile(c.KeyFile + "x"); err == nil {
		t.Error("a missing file is accepted")
	}
	has(name(k2), name(k1))
	if err := p.SetKeyFile(""); err != nil {
		t.Error(err)
	}
	has(Plain)
	if strings.Contains(log.String(), k1) || strings.Contains(log.String(), k2) {
		t.Error("the log has a key")
	}
}

// Garbage from the network causes an error at most.
func FuzzSealed(f *testing.F) {
	key := bytes.Repeat([]byte{7}, 32)
	ring, err := newKeyring("blue", [][]byte{key, nil})
	if err != nil {
		f.Fatal(err)
	}
	packets, _ := ring.packets([]byte("hello"))
	f.Add(packets[0])
	f.Add(packets[1])
	f.Add(binary.BigEndian.AppendUint32([]byte{244, 4, 'b', 'l', 'u', 'e', typeEncrypted}, 1<<31))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = ring.openPacket(b)
		c := &sealedConn{Conn: fixedConn{in: bytes.NewReader(b)}, ring: ring, refused: func(error) {}}
		if got, _ := io.ReadAll(c); len(got) > max(len(b), inflatedStreamBytesMax) {
			t.Errorf("%d bytes became %d", len(b), len(got))
		}
	})
}

// fixedConn returns fixed bytes, and drops what is sent.
type fixedConn struct {
	net.Conn
	in io.Reader
}

func (c fixedConn) Read(b []byte) (int, error)  { return c.in.Read(b) }
func (c fixedConn) Write(b []byte) (int, error) { return len(b), nil }
