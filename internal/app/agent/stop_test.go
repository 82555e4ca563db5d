package agent

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/hashicorp/memberlist"
)

// noSockets is the gossip of a node that is alone.
type noSockets struct{ discovery.Sockets }

func (noSockets) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IPv4(127, 0, 0, 1), 7946, nil
}
func (noSockets) PacketCh() <-chan *memberlist.Packet { return nil }
func (noSockets) StreamCh() <-chan net.Conn           { return nil }
func (noSockets) Shutdown() error                     { return nil }

// alone starts a cluster of one agent in a bubble. The function sends a text on a new connection.
func alone(t *testing.T, settings string) (*Agent, func(string) net.Conn) {
	t.Helper()
	return aloneWithLog(t, settings, io.Discard)
}

func aloneWithLog(t *testing.T, settings string, log io.Writer) (*Agent, func(string) net.Conn) {
	t.Helper()
	c, problems := configtext.Parse("node.hcl", fmt.Appendf(nil, `
		name = "n1"
		data_dir = %q
		gossip { bootstrap_expect = 1 }
		group "kv" {
			machine = "builtin:kv"
			replicas = 1
		}
		%s`, t.TempDir()+"/data", settings))
	if err := append(problems, c.Check(program.Known())...).Err(); err != nil {
		t.Fatal(err)
	}
	network := memnet.New(1)
	a := start(t, Options{Config: c, Program: program, Log: log, Simulated: &Simulated{Listen: network.Listen, Adjust: func(m *member.Config) {
		m.Dial = network.Dialer("127.0.0.1")
		m.Gossip.Listen = func(netip.AddrPort) (discovery.Sockets, error) { return noSockets{}, nil }
	}}})
	awaitReady(t, a)
	return a, func(text string) net.Conn {
		conn, err := network.Dialer("client")(t.Context(), c.Client.Bind)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		if _, err := io.WriteString(conn, text); err != nil {
			t.Fatal(err)
		}
		return conn
	}
}

func statusOn(t *testing.T, conn net.Conn) int {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	return r.StatusCode
}

func TestClientsCannotHoldUpAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, send := alone(t, "")
		leads := func() bool {
			s, err := a.Node().LocalStatus("kv")
			return err == nil && s.Role == engine.RoleLeader.String()
		}
		eventually.True(t, "the node leads", leads)
		const put = "PUT /v1/groups/kv/kv/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nv"
		const upgrade = "GET /v1/stream HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: diarchy-grpc\r\n\r\n"
		send(put)
		send(put[:40])
		if status := statusOn(t, send(upgrade)); status != http.StatusSwitchingProtocols {
			t.Fatalf("the upgrade got %d", status)
		}
		late := send(put)
		time.Sleep(time.Second)

		closed := make(chan error, 1)
		go func() { closed <- a.Close() }()
		synctest.Wait()
		_, _ = io.WriteString(late, "v")
		if status := statusOn(t, late); status != http.StatusOK {
			t.Errorf("a request that had begun got %d", status)
		}
		time.Sleep(time.Second)
		if leads() {
			t.Error("the node leads while it waits for clients")
		}
		time.Sleep(4 * time.Second)
		if len(closed) == 0 {
			t.Error("the node still waits for clients")
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}
