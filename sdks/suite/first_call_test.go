//go:build unix

package suite

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

func firstCommand(t *testing.T, c *cluster) {
	eventually.True(t, "the first command is forwarded, and the second asks for the leader", func() bool {
		g := startGateway(t, 2, 0) // a busy computer may cost an attempt
		d := startDriver(t, c.command, settings{Addresses: []string{g.port}})
		defer d.kill()
		d.do(atSite("put", 0))
		ofFirst := g.redirects.Load()
		d.do(atSite("put", 0))
		return ofFirst == 0 && g.redirects.Load() > 0
	})
}

// lateGreeting makes a proxy hold Version back until the client has asked for the list of nodes.
type lateGreeting struct {
	http.RoundTripper
	once   sync.Once
	listed chan struct{}
}

func (l *lateGreeting) RoundTrip(r *http.Request) (*http.Response, error) {
	switch r.URL.Path {
	case pb.DiarchyListNodesProcedure:
		l.once.Do(func() { close(l.listed) })
	case pb.DiarchyVersionProcedure:
		select {
		case <-l.listed:
		case <-r.Context().Done():
		}
	}
	return l.RoundTripper.RoundTrip(r)
}

func overlappedGreeting(t *testing.T, c *cluster) {
	proxy := startProxy(t, startGateway(t, 2, 0).port, func(next http.RoundTripper) http.RoundTripper {
		return &lateGreeting{RoundTripper: next, listed: make(chan struct{})}
	})
	startDriver(t, c.command, settings{Addresses: []string{proxy}}).do(atSite("put", 0))
}

// farRoundTrip is long enough to hide the work of clients and nodes, and too short for a client to try another node.
const farRoundTrip = 150 * time.Millisecond

// BenchmarkFirstWrite measures a new process's first write, with TLS and the address of a follower, in round trips between
// client and cluster. It reports the least of five. With -driver it measures only that client.
func BenchmarkFirstWrite(b *testing.B) {
	dir := b.TempDir()
	pair := func(name string) certs.Pair {
		return certs.Pair{Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
	}
	ca, own, binary := pair("ca"), pair("$NODE"), filepath.Join(dir, "diarchy")
	check(b, program.Diarchy(binary))
	check(b, certs.CreateCA(ca, certs.CAOptions{}))
	for _, name := range []string{"n1", "n2", "n3"} {
		check(b, certs.CreateLeaf(ca, pair(name), certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: name}}))
	}
	source, err := certs.Load(certs.Files{CA: ca.Cert}, slog.Default())
	check(b, err)
	secure := fmt.Sprintf("tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}", ca.Cert, own.Cert, own.Key)
	c := subject{binary: binary, engine: "vsr"}.start(b, 3, secure, source.Client())
	for n, r := range c.relays {
		r.lead(startDelay(b, n.ClientAddr()))
	}
	measure := func(b *testing.B, command []string) {
		for unit, hasKey := range map[string]bool{"round-trips": false, "with-key": true} {
			least := time.Hour
			for i := range 5 {
				_, follower := c.roles(b, "kv")
				d := startDriver(b, command, settings{Addresses: []string{c.relays[follower].addr}, CA: ca.Cert})
				put := request{Op: "put", Key: "first", Idempotency: new("")}
				d.fails(put, "invalid", "no") // the process has started, and has sent nothing
				put.Idempotency = nil
				if hasKey {
					put.Idempotency = new(fmt.Sprint(b.Name(), b.N, i))
				}
				began := time.Now()
				d.do(put)
				least = min(least, time.Since(began))
				d.kill()
			}
			b.ReportMetric(float64(least)/float64(farRoundTrip), unit)
		}
		b.ReportMetric(0, "ns/op")
	}
	if *otherDriver != "" {
		measure(b, strings.Fields(*otherDriver))
		return
	}
	b.Run("go", func(b *testing.B) { measure(b, goCommand()) })
	b.Run("python", func(b *testing.B) { measure(b, pythonCommand(b)) })
	b.Run("typescript", func(b *testing.B) { measure(b, typescriptCommand(b)) })
}

// startDelay returns an address at which the target is farRoundTrip away.
func startDelay(t testing.TB, target string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				time.Sleep(farRoundTrip) // TCP's handshake
				if node, err := net.Dial("tcp", target); err == nil {
					go copyLate(node, conn)
					copyLate(conn, node)
				}
			}()
		}
	}()
	return l.Addr().String()
}

func copyLate(to, from net.Conn) {
	defer to.Close()
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 100)
	go func() {
		defer close(packets)
		_, _ = io.Copy(writer(func(b []byte) (int, error) {
			packets <- packet{bytes.Clone(b), time.Now().Add(farRoundTrip / 2)}
			return len(b), nil
		}), from)
	}()
	for p := range packets {
		time.Sleep(time.Until(p.due))
		_, _ = to.Write(p.data) // after an error, the other direction ends this one
	}
}
