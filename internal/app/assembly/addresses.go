package assembly

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/storage"
)

const (
	// addressesFile has the addresses that a node with wildcard ports has advertised. With them it starts
	// again after its server has gained another address.
	addressesFile = "addresses.json"
	// addressesEvery is how often a running node looks for addresses that its server has gained.
	addressesEvery = 10 * time.Second
	// besideMax bounds the file. A Kubernetes host can have an address for every service.
	besideMax = 64
)

type advertised struct {
	Gossip string `json:"gossip"`
	Peer   string `json:"peer"`
	Client string `json:"client"`
	// Beside has config.FormerAddr.Beside for each advertised IP address.
	Beside map[string][]net.IP `json:"beside,omitempty"`
}

func (a advertised) byPort() map[string]string {
	return map[string]string{"gossip": a.Gossip, "peer": a.Peer, "client": a.Client}
}

// loadAdvertised returns zero if the file is missing or corrupt. The node then chooses as at its first start.
func loadAdvertised(dataDir string) (a advertised) {
	if storage.ReadJSON(storage.OS, filepath.Join(dataDir, addressesFile), &a) != nil {
		return advertised{}
	}
	return a
}

// storedAddress is config.Known.StoredAddress.
func storedAddress(dataDir, port string) config.FormerAddr {
	a := loadAdvertised(dataDir)
	host := hostOf(a.byPort()[port])
	return config.FormerAddr{IP: net.ParseIP(host), Beside: a.Beside[host]}
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

func hasWildcardPort(c *config.Config) bool {
	return slices.ContainsFunc([]string{c.Gossip.Bind, c.Peer.Bind, c.Client.Bind}, func(bind string) bool {
		host, _, err := net.SplitHostPort(bind)
		return err == nil && !config.IsHost(host)
	})
}

// addressKeeper is the [Part] that writes addressesFile. It goes on while the node runs, because Docker or a VPN may add
// an address at any time, and the next start may follow a power loss.
type addressKeeper struct {
	hostAddrs func() ([]config.HostAddr, error)

	c          *config.Config
	log        *slog.Logger
	saved      advertised
	warned     bool
	stop, done chan struct{}
}

// Open implements Part. It never fails.
func (k *addressKeeper) Open(_ context.Context, n *Node) error {
	k.c, k.log, k.saved = n.Config, n.Log, loadAdvertised(n.Config.DataDir)
	k.stop, k.done = make(chan struct{}), make(chan struct{})
	former, now := k.saved.byPort(), k.configured().byPort()
	for _, port := range []string{"gossip", "peer", "client"} {
		if former[port] != "" && former[port] != now[port] {
			k.log.Warn("the node advertises another address than before", "port", port, "before", former[port], "now", now[port])
		}
	}
	k.save()
	go k.run()
	return nil
}

// Drain implements Part.
func (k *addressKeeper) Drain(context.Context) error { return nil }

// Close implements Part.
func (k *addressKeeper) Close(ctx context.Context) error {
	close(k.stop)
	select {
	case <-k.done:
	case <-ctx.Done():
	}
	return nil
}

func (k *addressKeeper) run() {
	defer close(k.done)
	for stopped := false; !stopped; k.save() {
		select {
		case <-k.stop:
			stopped = true
		case <-time.After(addressesEvery):
		}
	}
}

func (k *addressKeeper) configured() advertised {
	return advertised{Gossip: k.c.Gossip.Advertise, Peer: k.c.Peer.Advertise, Client: k.c.Client.Advertise}
}

// save writes the file if its content has changed.
func (k *addressKeeper) save() {
	addrs, err := k.hostAddrs()
	if err != nil {
		return // the file keeps what it has
	}
	now := k.configured()
	for _, addr := range now.byPort() {
		host := hostOf(addr)
		own, beside := net.ParseIP(host), k.saved.Beside[host]
		if i := slices.IndexFunc(addrs, func(a config.HostAddr) bool { return a.IP.Equal(own) }); i >= 0 {
			if addrs[i].Idle && k.saved.Peer == "" && k.saved.Client == "" {
				return // a first start before the network is up must not bind the node to Docker's bridge
			}
			beside = addBeside(beside, own, addrs)
		}
		if len(beside) > 0 {
			if now.Beside == nil {
				now.Beside = map[string][]net.IP{}
			}
			now.Beside[host] = beside
		}
	}
	if reflect.DeepEqual(now, k.saved) {
		return
	}
	if err := storage.WriteJSON(storage.OS, filepath.Join(k.c.DataDir, addressesFile), now); err == nil {
		k.saved = now
	} else if !k.warned {
		k.warned = true
		k.log.Warn("cannot save the node's addresses; if its server gains another one, the next start needs the advertise settings", "err", err)
	}
}

// addBeside adds the machine's other addresses to those seen earlier, such as that of a VPN that is down now. If the
// list is full, it forgets one that the machine no longer has.
func addBeside(seen []net.IP, own net.IP, addrs []config.HostAddr) []net.IP {
	isGone := func(ip net.IP) bool {
		return !slices.ContainsFunc(addrs, func(a config.HostAddr) bool { return a.IP.Equal(ip) })
	}
	seen = slices.Clone(seen)
	for _, a := range addrs {
		if !a.MayBeChosen() || a.IP.Equal(own) || slices.ContainsFunc(seen, a.IP.Equal) {
			continue
		}
		if len(seen) >= besideMax {
			gone := slices.IndexFunc(seen, isGone)
			if gone < 0 {
				break
			}
			seen = slices.Delete(seen, gone, gone+1)
		}
		seen = append(seen, a.IP)
	}
	return seen
}
