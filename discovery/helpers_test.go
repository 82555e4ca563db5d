package discovery

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/diarchy/diarchy/internal/lab/dev"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// freePort returns a port that is currently free for TCP and UDP.
func freePort(t *testing.T) int {
	t.Helper()
	port, err := dev.Port(0, map[int]bool{})
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// relay forwards TCP connections to an address, like a load balancer.
func relay(t *testing.T, to string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			var both sync.WaitGroup
			pass := func(a, b net.Conn) {
				io.Copy(a, b)
				a.Close()
				b.Close()
			}
			both.Go(func() { pass(in, out) })
			both.Go(func() { pass(out, in) })
			wg.Go(both.Wait)
		}
	})
	t.Cleanup(func() { l.Close(); wg.Wait() })
	return l.Addr().String()
}

// figure returns the value of a counter or gauge.
func figure(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var d dto.Metric
	if err := m.Write(&d); err != nil {
		t.Fatal(err)
	}
	return d.GetCounter().GetValue() + d.GetGauge().GetValue()
}

func mustAddr(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }

func mustMetrics() *metrics {
	m, err := newMetrics(nil)
	if err != nil {
		panic(err)
	}
	return m
}
