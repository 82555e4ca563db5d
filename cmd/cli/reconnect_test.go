package cli

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
)

func TestGivenTimeoutWaitsForARestartingNode(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		c := noderig.New(t)
		addr, _ := kvNodes(t, c, 1, "vsr", func() fsm.Machine { return kv.New() })
		for _, x := range []struct {
			flags   string
			failure error // of each connection in the first three seconds
			want    string
		}{
			{"--timeout 10s", syscall.ECONNREFUSED, ""},
			{"--timeout 10s", io.EOF, ""},
			{"--timeout 10s --addr 127.0.0.9:1," + addr, syscall.ECONNREFUSED, ""},
			{"--timeout 2s", syscall.ECONNREFUSED, "refused"},
			{"", syscall.ECONNREFUSED, "refused"},
			{"--timeout 10s", tls.RecordHeaderError{}, "does not speak TLS"},
		} {
			back := time.Now().Add(3 * time.Second)
			dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
				if time.Now().Before(back) {
					return nil, x.failure
				}
				return c.Dial(ctx, network, addr)
			}
			root := newRoot(stdio{out: io.Discard, err: io.Discard})
			root.SetArgs(strings.Fields("kv put k v --addr " + addr + " " + x.flags))
			root.SetOut(io.Discard)
			err := root.ExecuteContext(context.WithValue(t.Context(), dialKey{}, dial))
			if (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
				t.Errorf("%q after %v: %v, expected %q", x.flags, x.failure, err, x.want)
			}
		}
	})
}
