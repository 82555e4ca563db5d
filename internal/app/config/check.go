package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// Known describes the program's engines and state machines, and has further checks of the
// configuration.
type Known struct {
	// Engines has a function for each engine, which checks a group's settings for that
	// engine.
	Engines map[string]func(durability string, options map[string]string) error
	// DefaultEngine is the engine of groups without the setting "engine". If DefaultEngine
	// is "", every group needs that setting.
	DefaultEngine string
	// Builtins are the built-in state machines. ReservedGroups are the names of groups that
	// the program creates itself.
	Builtins, ReservedGroups []string
	// CheckPlugin and CheckGroup do further checks, if they are not nil. CheckPlugin must
	// also compare the executable's checksum.
	CheckPlugin func(Plugin) error
	CheckGroup  func(*Config, Group) error
	// Checks are further checks, for example that files can be read.
	Checks []Check
	// CheckJoin checks one entry of gossip.join; nil accepts everything.
	CheckJoin func(string) error
	// Addrs lists this computer's addresses, Resolve looks up a host name, and Hostname
	// returns this computer's name. nil means the operating system's functions.
	Addrs    func() ([]HostAddr, error)
	Resolve  func(host string) error
	Hostname func() (string, error)
	// StoredName returns the name of the node in a data directory, or "". It may be nil.
	StoredName func(dataDir string) string
	// StoredAddress returns the address that the node in a data directory has last advertised for a port, such as
	// "peer". It may be nil.
	StoredAddress func(dataDir, port string) FormerAddr
}

// A Check returns its first error and the name of the setting that caused it. If the error is a Warning, the node can
// still start.
type Check func(*Config) (setting string, err error)

// Warning is a result of a [Check].
type Warning string

func (w Warning) Error() string { return string(w) }

// checker collects the problems of one configuration.
type checker struct {
	c     *Config
	known Known
	ps    Problems
	// refused has the settings for which an error has been reported already.
	refused map[string]bool
}

// Check returns all problems that would keep the node from working as configured. It also
// sets the node's name and the advertised addresses, if the configuration leaves them out.
func (c *Config) Check(known Known) Problems {
	k := &checker{c: c, known: known, refused: map[string]bool{}}
	k.node()
	k.addresses()
	k.security()
	k.choices()
	k.amounts()
	k.deploy()
	for i := range c.Plugins {
		k.plugin(&c.Plugins[i])
	}
	for i := range c.Groups {
		k.group(&c.Groups[i])
	}
	for _, check := range known.Checks {
		setting, err := check(c)
		if w := Warning(""); errors.As(err, &w) {
			k.ps.Warn(k.at(setting), "%s: %s", c.Spell(setting), w)
		} else if err != nil && !k.refused[setting] {
			k.ps.Add(k.at(setting), "%s: %s", c.Spell(setting), err)
			k.because(err)
		}
	}
	return c.Redact(k.ps)
}

// at returns the place where a node setting was set, or the zero Place if it has its
// default.
func (k *checker) at(path string) Place { return k.c.Where[path] }

func (k *checker) refuse(path, format string, args ...any) {
	k.refused[path] = true
	k.ps.Add(k.at(path), "%s", k.c.Spell(path)+" "+fmt.Sprintf(format, args...))
}

// because gives the newest problem its cause.
func (k *checker) because(err error) { k.ps[len(k.ps)-1].cause = err }

func (k *checker) warn(path, format string, args ...any) {
	k.ps.Warn(k.at(path), "%s", k.c.Spell(path)+" "+fmt.Sprintf(format, args...))
}

// isName is the catalogue's own check of the names of nodes, zones and groups.
func isName(s string) bool { return service.ValidName(s) == nil }

const nameFormWords = "1 to 63 letters, digits, dots, dashes and underscores, beginning with a letter or digit"

func (k *checker) node() {
	c := k.c
	if c.Name == "" && !c.Embedded {
		c.Name = cmp.Or(k.storedName(), k.hostName())
	}
	switch {
	case c.Name == "" && c.Embedded:
		k.refuse("name", "is not set: expected this node's name, unique in the pool (%s)", nameFormWords)
	case c.Name == "":
		k.refuse("name", "is not set, and this machine's name cannot be used: expected this node's name, unique in the pool (%s)", nameFormWords)
	case !isName(c.Name):
		k.refuse("name", "= %q: expected %s", c.Name, nameFormWords)
	}
	if c.DataDir == "" {
		k.refuse("data_dir", "is not set: expected a directory for the node's data (it is created if it does not exist)")
	} else if info, err := os.Stat(c.DataDir); err == nil && !info.IsDir() {
		k.refuse("data_dir", "= %q is not a directory", c.DataDir)
	}
	switch {
	case c.Zone == "" || isName(c.Zone):
	case HoldsNode(c.DataDir): // a node that the catalogue has already works without its zone
		k.warn("zone", "= %q is refused by the cluster: expected %s", c.Zone, nameFormWords)
	default:
		k.refuse("zone", "= %q: expected %s", c.Zone, nameFormWords)
	}
	if t := c.Timing; t.Heartbeat > 0 && t.Election > 0 && t.Election < t.Heartbeat {
		k.refuse("timing.election", "= %s is less than %s = %s: expected at least as much", t.Election, c.Spell("timing.heartbeat"), t.Heartbeat)
	}
	expect := c.Gossip.BootstrapExpect
	if expect > 0 && expect%2 == 0 {
		k.warn("gossip.bootstrap_expect", "= %d: an even number of nodes survives no more failures than %d", expect, expect-1)
	}
	if expect == 0 && len(c.Gossip.Join) == 0 {
		k.ps.Warn(k.at("gossip.bootstrap_expect"), "neither gossip.join nor gossip.bootstrap_expect is set: the node waits until another one joins it; bootstrap_expect = 1 forms a cluster of one")
	}
	for _, j := range c.Gossip.Join {
		if k.known.CheckJoin == nil {
			continue
		}
		if err := k.known.CheckJoin(j); err != nil {
			k.refuse("gossip.join", "%q: %s", j, err)
		}
	}
}

// storedName returns the name under which the node has run before, or "". A host name can change at any reboot.
func (k *checker) storedName() string {
	if k.known.StoredName == nil || k.c.DataDir == "" {
		return ""
	}
	return k.known.StoredName(k.c.DataDir)
}

// hostName returns this computer's name, or "" if it is not valid as the name of a node.
func (k *checker) hostName() string {
	hostname := k.known.Hostname
	if hostname == nil {
		hostname = os.Hostname
	}
	name, err := hostname()
	if err != nil || !isName(name) {
		return ""
	}
	return name
}

func (k *checker) security() {
	c := k.c
	k.emptySecrets()
	k.certificates()
	if file := c.Gossip.EncryptFile; file != "" {
		k.readable("gossip.encrypt_file", file, "the pool's key ('diarchy keygen' makes one)")
	}
	k.tokenFile("client.token_file", c.Client.TokenFile, "the administrator's token ('diarchy keygen' makes one)")
	k.tokenFile("client.readonly_token_file", c.Client.ReadonlyTokenFile, "the read-only token ('diarchy keygen' makes one)")
	if c.Client.ReadonlyTokenFile != "" && c.Client.TokenFile == "" {
		k.refuse("client.readonly_token_file", "is set but %s is not: without it everyone is an administrator", c.Spell("client.token_file"))
	}
	k.exposed()
	k.openGossip()
	k.publicSecrets()
	k.unwise()
}

// certificates checks that a node with TLS either has a certificate, or can issue one.
func (k *checker) certificates() {
	c := k.c
	issues := c.TLS.CAKeyFile != ""
	for _, f := range []struct {
		path, file, what string
		needed           bool
	}{
		{"tls.ca_file", c.TLS.CAFile, "a certificate authority ('diarchy tls ca create' makes one)", true},
		{"tls.ca_key_file", c.TLS.CAKeyFile, "the key of the certificate authority", issues},
		{"tls.cert_file", c.TLS.CertFile, "this node's certificate ('diarchy tls cert create' makes one)", !issues},
		{"tls.key_file", c.TLS.KeyFile, "the key of this node's certificate", !issues},
	} {
		switch {
		case k.refused[f.path]:
		case f.file != "" && !f.needed:
			k.refuse(f.path, "is set, but with tls.ca_key_file the node issues its own certificate: leave one of the two out")
		case f.file != "":
			k.readable(f.path, f.file, f.what)
		case f.needed && issues:
			k.ps.Add(k.at("tls.ca_key_file"), "%s is not set: expected the certificate that belongs to tls.ca_key_file", f.path)
		case f.needed && c.TLS.Enabled():
			k.ps.Add(k.tlsPlace(), "%s is not set: TLS needs %s", c.Spell(f.path), k.words().tlsFiles)
		}
	}
	if len(c.TLS.Hosts) > 0 && !issues {
		k.warn("tls.hosts", "has no effect without tls.ca_key_file")
	}
	for _, host := range c.TLS.Hosts {
		if !IsHost(host) {
			k.refuse("tls.hosts", "has %q: expected an IP address or a host name, without a port", host)
		}
	}
}

// exposed adds an error for each port that anyone on the network could use.
func (k *checker) exposed() {
	c := k.c
	if c.Insecure {
		return
	}
	w := k.words()
	orInsecure := fmt.Sprintf("or %s on a network where everyone may write", w.insecure)
	if !loopback.Addr(c.Gossip.Bind) && !c.TLS.Enabled() && c.Embedded { // its port for nodes is on the same host by default
		k.refuse("gossip.bind", "= %q is beyond loopback without TLS: set %s, %s", c.Gossip.Bind, w.tls, orInsecure)
	} else if !loopback.Addr(c.Peer.Bind) && !c.TLS.Enabled() {
		k.refuse("peer.bind", "= %q is beyond loopback without TLS: set %s, %s", c.Peer.Bind, w.tls, orInsecure)
	}
	if !loopback.Addr(c.Client.Bind) && (!c.TLS.Enabled() || c.Client.TokenFile == "") {
		k.refuse("client.bind", "= %q is beyond loopback without TLS and a token: set %s and %s, %s",
			c.Client.Bind, w.tlsInShort, c.Spell("client.token_file"), orInsecure)
	}
}

// words are the parts of advice that differ between a file and a program in more than the name of a setting.
type words struct{ tls, tlsInShort, tlsFiles, insecure string }

func (k *checker) words() words {
	if c := k.c; c.Embedded {
		return words{c.Spell("tls"), c.Spell("tls"), "all three files", c.Spell("insecure")}
	}
	return words{"tls { ca_file, cert_file, key_file }", "tls { … }", "ca_file, cert_file and key_file", "insecure = true"}
}

// tlsPlace returns the place of any setting in the tls block.
func (k *checker) tlsPlace() Place {
	for _, p := range []string{"tls.ca_file", "tls.cert_file", "tls.key_file"} {
		if at, ok := k.c.Where[p]; ok {
			return at
		}
	}
	return Place{}
}

func (k *checker) readable(path, file, what string) {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		k.refuse(path, "= %q: %s; expected %s", file, Reason(err), what)
		k.because(err)
	case info.IsDir():
		k.refuse(path, "= %q is a directory; expected %s", file, what)
	}
}

// choices checks the settings that accept only a few values.
func (k *checker) choices() {
	for _, s := range []struct {
		path, value string
		of          []string
	}{
		{"gossip.timing", k.c.Gossip.Timing, []string{"lan", "wan", "local"}},
		{"log.level", k.c.Log.Level, []string{"debug", "info", "warn", "error"}},
		{"log.format", k.c.Log.Format, []string{"text", "json"}},
	} {
		if !slices.Contains(s.of, s.value) {
			k.refuse(s.path, "= %q: expected %s", s.value, strings.Join(s.of, ", "))
		}
	}
}

// amounts refuses negative values. Only a program can give them: the parser takes none.
func (k *checker) amounts() {
	c := k.c
	for _, a := range []struct {
		path     string
		negative bool
	}{
		{"replace_after", c.ReplaceAfter < 0}, {"timing.heartbeat", c.Timing.Heartbeat < 0}, {"timing.election", c.Timing.Election < 0},
		{"backup.keep", c.Backup.Keep < 0}, {"backup.keep_for", c.Backup.KeepFor < 0},
	} {
		if a.negative {
			k.refuse(a.path, "is negative: expected 0 or more")
		}
	}
}
