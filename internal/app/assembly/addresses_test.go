package assembly

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
)

// hostWith parses addresses. "-" marks an idle one, and "~" a temporary one.
func hostWith(text string) (addrs []config.HostAddr) {
	for _, a := range strings.Fields(text) {
		addrs = append(addrs, config.HostAddr{IP: net.ParseIP(strings.TrimLeft(a, "-~")), Idle: a[0] == '-', Temporary: a[0] == '~'})
	}
	return addrs
}

// runOn starts a node on a host with the first of the given addresses. The others, after ">", follow while it runs.
// The node then loses power. runOn returns its peer address and its log, or why it does not start.
func runOn(t *testing.T, dir, addresses string) string {
	stages := strings.Split(addresses, ">")
	var stage atomic.Int32
	c, _ := configtext.Parse("node.hcl", []byte("name = \"n\"\ninsecure = true\npeer { bind = \"0.0.0.0:7950\" }"))
	c.DataDir = dir
	known := Known(nil)
	known.Addrs = func() ([]config.HostAddr, error) {
		if i := int(stage.Load()); i < len(stages) {
			return hostWith(stages[i]), nil
		}
		return nil, errors.New("the power is off")
	}
	if err := c.Check(known).Err(); err != nil {
		return err.Error()
	}
	var log strings.Builder
	k := &addressKeeper{hostAddrs: known.Addrs}
	_ = k.Open(t.Context(), &Node{Config: c, Log: slog.New(slog.NewTextHandler(&log, nil))})
	for int(stage.Add(1)) < len(stages) {
		time.Sleep(addressesEvery)
		synctest.Wait()
	}
	_ = k.Close(t.Context()) // it sees no addresses, and so learns nothing
	return "at " + c.Peer.Advertise + " " + log.String()
}

func TestNodeKeepsItsAddress(t *testing.T) {
	const waits = "does not have 10.1.0.5, which the node has advertised"
	many := ""
	for i := range besideMax {
		many += fmt.Sprintf(" 10.2.0.%d", i)
	}
	// A comma separates the starts.
	for _, row := range []struct{ name, starts, want string }{
		{"Docker adds one", "10.1.0.5, 172.17.0.1 10.1.0.5", "at 10.1.0.5:7950"},
		{"Docker adds the only IPv4 address", "fd00::5, 172.17.0.1 fd00::5", "at [fd00::5]:7950"},
		{"its cable is unplugged", "10.1.0.5, 172.17.0.1 -10.1.0.5", "at 10.1.0.5:7950"},
		{"the only one has changed", "10.1.0.5, 10.1.0.6", "port=peer before=10.1.0.5:7950 now=10.1.0.6:7950"},
		{"it is gone, and there are two others", "10.1.0.5, 172.17.0.1 10.1.0.6", "has several"},

		{"late, beside one from an earlier start", "10.1.0.5, 10.1.0.5 172.17.0.1, 172.17.0.1", waits},
		{"late, beside one that came later", "10.1.0.5 > 10.1.0.5 172.17.0.1, 172.17.0.1", waits},
		{"late, beside one that comes and goes", "10.1.0.5 > 10.1.0.5 10.8.0.1 > 10.1.0.5, 10.1.0.5, 10.8.0.1", waits},
		{"late, after many others", "10.1.0.5 > 10.1.0.5" + many + " > 10.1.0.5 172.17.0.1, 172.17.0.1", waits},
		{"late, beside an idle one", "10.1.0.5, -172.17.0.1", waits},
		{"late, beside IPv6", "10.1.0.5, fd00::5", waits},
		{"late, and then there", "10.1.0.5 > 10.1.0.5 172.17.0.1, 172.17.0.1, 172.17.0.1 10.1.0.5", "at 10.1.0.5:7950"},
		{"a new lease beside Docker", "10.1.0.5 > 10.1.0.5 172.17.0.1, 172.17.0.1 10.1.0.6", "at 10.1.0.6:7950"},
		{"a new lease while it runs", "10.1.0.5 > 10.1.0.6, 10.1.0.6", "at 10.1.0.6:7950"},
		{"the old lease returns", "10.1.0.5, 10.1.0.6, 10.1.0.5", "at 10.1.0.5:7950"},

		{"IPv6 and an idle bridge", "-172.17.0.1 fd00::5", "at [fd00::5]:7950"},
		{"nothing has a carrier", "-fd00::5 -10.1.0.5", "at 10.1.0.5:7950"},
		{"an idle first choice is not kept", "-172.17.0.1, -172.17.0.1 10.1.0.5", "at 10.1.0.5:7950"},
		{"a temporary address", "~fd00::8023 fd00::5", "at [fd00::5]:7950"},
	} {
		synctest.Test(t, func(t *testing.T) {
			dir, got := t.TempDir(), ""
			for start := range strings.SplitSeq(row.starts, ",") {
				got = runOn(t, dir, start)
			}
			if !strings.Contains(got, row.want) {
				t.Errorf("%s: %s, want %s", row.name, got, row.want)
			}
		})
	}
}
