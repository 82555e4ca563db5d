package diarchy

import (
	"cmp"
	"log/slog"
	"maps"
	"net"
	"strings"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// settings sets the defaults of c, and returns it in the form that an agent's configuration has.
func (c *Config) settings() *config.Config {
	c.Gossip = cmp.Or(c.Gossip, config.DefaultGossip)
	host, _, err := net.SplitHostPort(c.Gossip)
	if err != nil { // the check reports that, and should not report Peer too
		host = "127.0.0.1"
	}
	c.Peer = cmp.Or(c.Peer, net.JoinHostPort(host, "0"))
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Nodes == 0 && len(c.Join) == 0 {
		c.Nodes = 1
	}
	s := config.New()
	if loopback.Addr(cmp.Or(c.AdvertiseGossip, c.Gossip)) {
		s.Gossip.Timing = "local"
	}
	s.Embedded, s.Fields = true, maps.Clone(fields)
	s.Name, s.DataDir, s.Zone, s.ReplaceAfter = c.Name, c.Dir, c.Zone, c.ReplaceAfter
	s.Gossip = config.Gossip{
		Listener: config.Listener{Bind: c.Gossip, Advertise: c.AdvertiseGossip},
		Join:     c.Join, BootstrapExpect: c.Nodes, EncryptFile: c.GossipKeyFile, Timing: cmp.Or(c.Timing.Gossip, s.Gossip.Timing),
	}
	s.Peer, s.Client = config.Listener{Bind: c.Peer, Advertise: c.AdvertisePeer}, config.Client{}
	s.Timing = config.Timing{Heartbeat: c.Timing.Heartbeat, Election: c.Timing.Election}
	s.TLS, s.Insecure = config.TLS{CAFile: c.TLS.CAFile, CertFile: c.TLS.CertFile, KeyFile: c.TLS.KeyFile}, c.Insecure
	mayHaveSecrets := []string{c.Gossip, c.Peer, c.AdvertiseGossip, c.AdvertisePeer, c.TLS.CAFile, c.TLS.CertFile}
	s.Secrets.Add(strings.Join(append(mayHaveSecrets, c.Join...), "\n"))
	return s
}

// fields has the name in Config of each setting that it has.
var fields = map[string]string{
	"name":                    "Config.Name",
	"data_dir":                "Config.Dir",
	"zone":                    "Config.Zone",
	"replace_after":           "Config.ReplaceAfter",
	"insecure":                "Config.Insecure",
	"gossip.bind":             "Config.Gossip",
	"gossip.advertise":        "Config.AdvertiseGossip",
	"gossip.join":             "Config.Join",
	"gossip.bootstrap_expect": "Config.Nodes",
	"gossip.encrypt_file":     "Config.GossipKeyFile",
	"gossip.timing":           "Config.Timing.Gossip",
	"peer.bind":               "Config.Peer",
	"peer.advertise":          "Config.AdvertisePeer",
	"timing.heartbeat":        "Config.Timing.Heartbeat",
	"timing.election":         "Config.Timing.Election",
	"tls":                     "Config.TLS",
	"tls.ca_file":             "Config.TLS.CAFile",
	"tls.cert_file":           "Config.TLS.CertFile",
	"tls.key_file":            "Config.TLS.KeyFile",
}
