package assembly

import (
	"net"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
)

func TestNodeKeepsItsAddress(t *testing.T) {
	for _, row := range []struct{ name, before, now, want string }{
		{"Docker adds one", "10.1.0.5", "172.17.0.1 10.1.0.5", "10.1.0.5:7950"},
		{"Docker adds the only IPv4 address", "fd00::5", "172.17.0.1 fd00::5", "[fd00::5]:7950"},
		{"the only one has changed", "10.1.0.5", "10.1.0.6", "10.1.0.6:7950"},
		{"it is gone, and there are two others", "10.1.0.5", "172.17.0.1 10.1.0.6", "has several"},
	} {
		dir := t.TempDir()
		check := func(addrs string) (*config.Config, error) {
			c, _ := configtext.Parse("node.hcl", []byte("name = \"n\"\ninsecure = true\npeer { bind = \"0.0.0.0:7950\" }"))
			known := Known(nil)
			known.Addrs = func() (ips []net.IP, _ error) {
				for _, a := range strings.Fields(addrs) {
					ips = append(ips, net.ParseIP(a))
				}
				return ips, nil
			}
			c.DataDir = dir
			return c, c.Check(known).Err()
		}
		c, err := check(row.before)
		if err == nil {
			err = saveAdvertised(c)
		}
		if err != nil {
			t.Fatal(err)
		}
		if c, err = check(row.now); err == nil && c.Peer.Advertise != row.want || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: %q (%v), want %s", row.name, c.Peer.Advertise, err, row.want)
		}
	}
}
