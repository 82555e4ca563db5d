package assembly

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// Known returns the checks of every node's settings, followed by those of its further parts, for [config.Config.Check].
// They call the functions that the node itself uses at its start, so the two cannot disagree.
func Known(engines map[string]engine.Driver, ofParts ...config.Check) config.Known {
	k := config.Known{
		Engines: map[string]func(string, map[string]string) error{}, DefaultEngine: "raft", ReservedGroups: []string{service.SystemGroup},
		StoredName: framework.StoredNodeName, StoredAddress: storedAddress,
		CheckJoin: func(s string) error {
			_, err := discovery.ParseSource(s)
			return err
		},
		Checks: append([]config.Check{
			checkDataDir,
			func(c *config.Config) (string, error) { return "gossip.label", discovery.CheckLabel(c.Gossip.Label) },
			func(c *config.Config) (string, error) {
				return "gossip.bootstrap_expect", discovery.CheckExpect(c.Gossip.BootstrapExpect)
			},
			func(c *config.Config) (string, error) {
				return "client.advertise", discovery.CheckClientAddr(c.Client.Advertise)
			},
			func(c *config.Config) (string, error) { return "timing.heartbeat", checkTiming(engines["raft"], c) },
			checkAnnounced, checkNames, checkGossipKeys, checkCertificates,
		}, ofParts...),
	}
	for name, d := range engines {
		k.Engines[name] = d.Check
	}
	return k
}

func checkDataDir(c *config.Config) (string, error) {
	if c.DataDir == "" {
		return "", nil // already reported
	}
	return "data_dir", framework.CheckDataDir(c.DataDir, c.Name)
}

// checkAnnounced checks the addresses that gossip reads, which is stricter than the operating system.
func checkAnnounced(c *config.Config) (string, error) {
	for _, a := range [][2]string{{"gossip.bind", c.Gossip.Bind}, {"gossip.advertise", c.Gossip.Advertise}, {"peer.advertise", c.Peer.Advertise}} {
		if _, err := config.CheckAddress(a[1]); err != nil {
			continue // already reported
		}
		if _, err := discovery.ParseSource(a[1]); err != nil && !strings.HasPrefix(a[1], ":") {
			return a[0], err
		}
	}
	if strings.Contains(c.Gossip.Advertise, "%") {
		return "gossip.advertise", fmt.Errorf("%q: expected an address without a zone after %%", c.Gossip.Advertise)
	}
	return "", nil
}

// checkNames reports one of the advertised names that give no usable address. One that keeps the node from starting comes first.
func checkNames(c *config.Config) (setting string, err error) {
	peerBound, _ := netip.ParseAddr(hostOf(c.Peer.Bind))
	for _, p := range discovery.CheckNames(context.Background(), discovery.Config{
		Bind: c.Gossip.Bind, Advertise: c.Gossip.Advertise, PeerAddr: c.Peer.Advertise, PeerBound: peerBound, DataDir: c.DataDir,
	}) {
		if !p.Kept.IsValid() {
			return p.Setting, p.Err
		}
		setting, err = p.Setting, config.Warning(p.String())
	}
	return setting, err
}

func checkGossipKeys(c *config.Config) (string, error) {
	keys, err := discovery.LoadKeys("", c.Gossip.EncryptFile)
	if len(keys) > 0 && c.NeedsGossipKey() && !discovery.HasKey(keys) {
		return "gossip.encrypt_file", fmt.Errorf("it has only the line %q, so %s; add a key from 'diarchy keygen'", discovery.Plain, config.OpenGossipRisk)
	}
	if slices.ContainsFunc(keys, func(key []byte) bool { return len(key) == 0 }) && !loopback.Addr(c.Gossip.Bind) {
		return "gossip.encrypt_file", config.Warning(fmt.Sprintf("it has the line %q, so %s; remove the line when every node has a key", discovery.Plain, config.OpenGossipRisk))
	}
	if err != nil {
		err = errors.New(strings.TrimLeft(strings.TrimPrefix(err.Error(), "encrypt_file"), ": "))
	}
	return "gossip.encrypt_file", err
}

func checkCertificates(c *config.Config) (string, error) {
	if c.TLS.CAFile == "" || c.TLS.CAKeyFile == "" && (c.TLS.CertFile == "" || c.TLS.KeyFile == "") {
		return "", nil // not configured, or already reported
	}
	if c.Embedded && slices.ContainsFunc([]string{c.TLS.CAFile, c.TLS.CertFile, c.TLS.KeyFile}, isPipe) {
		return "", nil // it can be read only once, and the node is about to do that
	}
	source, err := certificatesOf(c, nil)
	if err == nil {
		if warnings := source.Warnings(); len(warnings) > 0 {
			err = config.Warning(strings.Join(warnings, "; "))
		}
	}
	if file, ok := errors.AsType[*certs.FileError](err); ok {
		return "tls." + file.Setting, err
	}
	if c.TLS.CAKeyFile != "" {
		return "tls.ca_file", err
	}
	return "tls.cert_file", err
}

func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// checkTiming checks the timeouts by raft's rules, because any node may host a replica
// of the system group, which runs on raft.
func checkTiming(raft engine.Driver, c *config.Config) error {
	options := map[string]string{}
	for name, d := range map[string]time.Duration{"heartbeat": c.Timing.Heartbeat, "election": c.Timing.Election} {
		if d > 0 {
			options[name] = d.String()
		}
	}
	if len(options) == 0 || raft.Check == nil { // a program may bring its own engine of that name
		return nil
	}
	return raft.Check("disk", options)
}

func certificatesOf(c *config.Config, log *slog.Logger) (*certs.Source, error) {
	if c.TLS.CAKeyFile != "" {
		fixed := *c // handshakes read it, also during a reload of the configuration
		return certs.SelfIssue(certs.Pair{Cert: c.TLS.CAFile, Key: c.TLS.CAKeyFile}, c.Name, fixed.CertificateHosts, log)
	}
	source, err := certs.LoadNode(certs.Files{CA: c.TLS.CAFile, Cert: c.TLS.CertFile, Key: c.TLS.KeyFile}, c.Name, log)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(c.Client.Advertise)
	source.ExpectHost(host)
	return source, nil
}
