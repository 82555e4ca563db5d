package discovery

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/hashicorp/memberlist"
)

// Random bytes on the port are dropped and counted, with and without a gossip key. The
// pool keeps working.
func TestGarbageOnThePort(t *testing.T) {
	for name, keys := range map[string][][]byte{"open": nil, "with a key": mustKeys(t, Keygen())} {
		t.Run(name, func(t *testing.T) {
			ca := config("n1")
			ca.Keys = keys
			a := start(t, ca)
			cb := config("n2", a)
			cb.Keys = keys
			b := start(t, cb)
			sees(t, a, "n1=alive n2=alive")
			reason := refusedMalformed
			if keys != nil {
				reason = refusedKey
			}
			before := figure(t, a.metrics.refused[reason])
			throwGarbage(t, a.gossipAddr())
			shows(t, "garbage is counted as "+reason, func() (bool, string) {
				v := figure(t, a.metrics.refused[reason])
				return v > before+50, fmt.Sprint(v)
			})
			c := config("n3", a)
			c.Keys = keys
			start(t, c) // a valid node can still join
			sees(t, b, "n1=alive n2=alive n3=alive")
		})
	}
}

// throwGarbage sends random bytes over UDP and TCP, half of them with a valid message
// type.
func throwGarbage(t *testing.T, addr string) {
	t.Helper()
	u, err := net.Dial("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 600 {
		b := make([]byte, 1+r.IntN(1400))
		for j := range b {
			b[j] = byte(r.Uint32())
		}
		if i%2 == 0 {
			b[0] = byte(r.IntN(16)) // a message type
		}
		u.Write(b)
		if i%10 != 0 {
			continue
		}
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		c.Write(b)
		c.Close()
	}
}

// Idle connections can use at most streamsMax slots, each for at most
// Timing.StreamTimeout.
func TestIdleConnectionsAreCapped(t *testing.T) {
	besieged := func(timeout time.Duration) *Pool {
		conf := config("n1")
		conf.Timing.StreamTimeout = timeout
		p := start(t, conf)
		for range streamsMax + 50 {
			c, err := net.Dial("tcp", p.gossipAddr())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { c.Close() })
		}
		return p
	}
	full := besieged(time.Hour) // no slot becomes free, however long the connections take to open
	shows(t, "the last 50 are refused", func() (bool, string) {
		v := figure(t, full.metrics.refused[refusedConnections])
		return v >= 50, fmt.Sprint(v)
	})
	// Idle connections are closed after the timeout, so a valid node can join.
	b := start(t, config("n2", besieged(fast().StreamTimeout)))
	sees(t, b, "n1=alive n2=alive")
}

func TestMessagesOfOthersAreCounted(t *testing.T) {
	met, _ := newMetrics(nil)
	self := record{name: "n1", addr: mustAddr("10.0.0.1:1"), meta: Meta{
		ID: testID(1), Cluster: testID(5), Agreement: Agreement{Phase: PhaseFormed, Cluster: testID(5)},
	}}
	h, err := newMemberTable(self, fast(), met)
	if err != nil {
		t.Fatal(err)
	}
	d := departure{ID: testID(2), Run: 1, At: time.Now().Unix()}
	h.NotifyMsg([]byte("noise"))
	h.MergeRemoteState([]byte("noise"), true)
	h.NotifyMsg(encodeDeparture(testID(6), d))
	h.MergeRemoteState((&gossipState{Cluster: testID(6), Departures: []departure{d}}).encode(), false)
	if n := len(h.departures.byRun); n != 0 {
		t.Errorf("%d departures from another cluster were accepted", n)
	}
	bad := &memberlist.Node{Name: "n2", Addr: net.IP{10, 0, 0, 2}, Port: 1, Meta: []byte("noise")}
	meta, _ := (&Meta{ID: testID(2)}).encode()
	for _, n := range []*memberlist.Node{bad,
		{Name: "a\nb", Addr: net.IP{10, 0, 0, 2}, Port: 1, Meta: meta},
		{Name: "n2", Addr: net.IP{10, 0, 0}, Port: 1, Meta: meta},
		{Name: "n2", Addr: net.IP{0, 0, 0, 0}, Port: 1, Meta: meta},
		{Name: "n2", Addr: net.IP{10, 0, 0, 2}, Port: 0, Meta: meta},
		{Name: strings.Repeat("n", 200), Addr: net.IP{10, 0, 0, 2}, Port: 1, Meta: meta},
	} {
		if h.NotifyAlive(n) == nil {
			t.Errorf("let in: %+v", n)
		}
	}
	if v := figure(t, met.refused[refusedMalformed]); v != 8 {
		t.Errorf("%v malformed, expected 8", v)
	}
	if v := figure(t, met.refused[refusedCluster]); v != 2 {
		t.Errorf("%v of another cluster, expected 2", v)
	}
	if err := h.NotifyAlive(&memberlist.Node{Name: "n2", Addr: net.IP{10, 0, 0, 2}, Port: 1, Meta: meta}); err != nil {
		t.Errorf("a valid node was refused: %v", err)
	}
}

func TestConflictsAreBounded(t *testing.T) {
	c := conflicts{kept: time.Minute}
	now := time.Unix(1e9, 0)
	for i := range 3 * conflictsMax {
		c.note(SameName, &record{name: "n", meta: Meta{ID: testID(i)}, addr: netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(i))}, "x", "text", now)
	}
	if len(c.list()) != conflictsMax {
		t.Errorf("%d are kept", len(c.list()))
	}
	if n := len(c.toLog(now)); n != conflictsMax {
		t.Errorf("%d are logged the first time", n)
	}
	if n := len(c.toLog(now)); n != 0 {
		t.Errorf("%d are logged again at once", n)
	}
	c.expire(now.Add(2 * time.Minute))
	if len(c.list()) != 0 {
		t.Error("they are kept for ever")
	}
}

func TestLogFilter(t *testing.T) {
	var out bytes.Buffer
	met, _ := newMetrics(nil)
	f := newLogFilter(&out, met)
	now := time.Unix(1e9, 0)
	f.now = func() time.Time { return now }
	const line = "[ERR] memberlist: Decrypt packet failed: no installed keys could decrypt the message from=1.2.3.4:5\n"
	for range 1000 {
		fmt.Fprint(f, line)
	}
	fmt.Fprint(f, "[INFO] memberlist: Suspect n3 has failed, no acks received\n")
	now = now.Add(noisyEvery)
	fmt.Fprint(f, line)
	if lines := strings.Split(strings.TrimSpace(out.String()), "\n"); len(lines) != 3 || !strings.HasSuffix(lines[2], "(and 999 more of this kind before)") {
		t.Errorf("let through: %q", lines)
	}
	if v := figure(t, met.refused[refusedKey]); v != 1001 {
		t.Errorf("%v counted", v)
	}
}

// A dial in progress ends when the pool closes: a dial over a cut link, and a dial whose ping
// gets no answer.
func TestCloseEndsDials(t *testing.T) {
	for name, keys := range map[string]int{"cut link": 1, "no answer": 2} {
		t.Run(name, func(t *testing.T) {
			silent, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
			sockets, _, err := listen(netip.MustParseAddr("127.0.0.1"), 0, nil)
			if err != nil {
				t.Fatal(err)
			}
			tr := newTransport(sockets, &keyring{keys: make([]gossipKey, keys)}, nil, mustMetrics().refused[refusedConnections])
			defer tr.Shutdown()
			dialing := make(chan struct{})
			if keys == 1 {
				tr.cut = func(string) streamnet.Direction {
					close(dialing)
					return streamnet.ToNode
				}
			}
			ended := make(chan error, 1)
			go func() {
				_, err := tr.DialTimeout(silent.Addr().String(), time.Hour) // only stop ends it earlier
				ended <- err
			}()
			if keys == 1 {
				<-dialing
			} else {
				c, err := silent.Accept()
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				if _, err := c.Read(make([]byte, 1)); err != nil { // the ping
					t.Fatal(err)
				}
			}
			tr.stop()
			if err := <-ended; err == nil || !strings.Contains(err.Error(), "cancel") {
				t.Errorf("the dial ended with %v", err)
			}
		})
	}
}
