// Package config has a node's configuration and its checks. An agent's values come from package configtext, and an
// embedded node's from the program. Every error names its setting and says what was expected.
//
// The package starts nothing and knows no engine: the caller passes the available engines
// and state machines to Check. Read this file for the values, and check.go for the checks.
package config

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/display"
)

// Config is a node's configuration.
type Config struct {
	// Name is unique in the gossip pool. DataDir holds the node's data.
	Name    string
	DataDir string
	// Insecure allows other machines to reach the ports even if TLS, the token or the gossip key is
	// missing.
	Insecure bool
	// ManualUpgrade keeps the cluster at its feature level until 'diarchy upgrade finish'.
	ManualUpgrade bool
	// Zone is the node's failure domain, such as its rack. After a node has been gone for
	// ReplaceAfter, its replicas move to other nodes. If ReplaceAfter is 0, they never move.
	Zone         string
	ReplaceAfter time.Duration
	// BalanceLeaders makes the node transfer leaderships to nodes that lead fewer groups.
	BalanceLeaders bool
	Gossip         Gossip
	Peer           Listener
	Client         Client
	TLS            TLS
	Log            Log
	Timing         Timing
	Snapshots      Snapshots
	Backup         Backup
	Deploy         Deploy
	Plugins        []Plugin
	Groups         []Group
	// Secrets has what looks like a secret in the sources. Problems are without it already.
	Secrets display.Secrets
	// Embedded says that the node is part of another program. Such a node needs no client port, may ask for free ports,
	// and leaves it to gossip to choose among the machine's addresses. Fields has that program's names for the settings.
	Embedded bool
	Fields   map[string]string
	// Where has the place of each setting that a source has set.
	Where map[string]Place
}

// Block has the place of a block such as a group, and those of its settings.
type Block struct {
	At    Place
	Where map[string]Place
}

// Gossip configures how the node finds other nodes.
type Gossip struct {
	Listener
	// Join lists addresses and sources (dns+srv://, file://, exec://) of other nodes. The
	// node keeps retrying them.
	Join []string
	// BootstrapExpect is the number of nodes that form a new cluster. With 0 the node forms no
	// cluster, and waits until it can join one.
	BootstrapExpect int
	// EncryptFile is a file with the pool's encryption keys. Label is the pool's name: nodes
	// with different labels do not join the same pool.
	EncryptFile string
	Label       string
	// Timing is lan, wan or local.
	Timing string
}

// Listener is a port of the node. Advertise is the address that other nodes and clients use. If
// Advertise is empty, they use Bind.
type Listener struct {
	Bind, Advertise string
}

// Client configures the port for clients and the web page.
type Client struct {
	Listener
	TokenFile, ReadonlyTokenFile string
	// Pprof serves net/http/pprof to administrators.
	Pprof bool
}

// TLS names the files for mutual TLS between nodes and TLS for clients. TLS needs CAFile, and
// either CertFile and KeyFile, or CAKeyFile.
type TLS struct {
	CAFile, CertFile, KeyFile string
	// With CAKeyFile the node issues its own certificate. That is valid for Hosts too: see Config.CertificateHosts.
	CAKeyFile string
	Hosts     []string
}

// Enabled reports whether TLS is configured.
func (t TLS) Enabled() bool { return cmp.Or(t.CAFile, t.CertFile, t.KeyFile, t.CAKeyFile) != "" }

// Log configures logging. Level is debug, info, warn or error; Format is text or json.
type Log struct {
	Level, Format string
	// Commands that take at least SlowCommand are logged, with the time of each stage. With 0 no
	// commands are logged.
	SlowCommand time.Duration
}

// Plugin is a state machine that this node may start as a separate process.
type Plugin struct {
	Name string
	// Exact is true if the block's label is NAME@VERSION. Then groups must refer to the block
	// by that label; NAME alone is enough only for version 1 (see Config.Plugin).
	Exact bool
	Path  string
	// SHA256 is the required checksum of the executable, in hexadecimal.
	SHA256  string
	Version string
	Args    []string
	Env     map[string]string
	// Files has the other files that an interpreted plugin reads, with their SHA-256
	// checksums.
	Files map[string]string
	// User is the account that the plugin runs as; "" means the node's account.
	User string
	// BatchDeadline is the time limit for executing a batch. LoadDeadline is the time limit
	// for opening or restoring the state machine. A process that exceeds its limit is killed.
	// 0 means the default.
	BatchDeadline, LoadDeadline time.Duration
	Limits                      PluginLimits
	Block
}

// PluginLimits limit a plugin's process. Zero fields take defaults.
type PluginLimits struct {
	Memory            int64 // bytes
	OpenFiles, Answer int   // OpenFiles is a number of file descriptors; Answer is the maximum size of one message in bytes
}

// Label returns the block's label: NAME or NAME@VERSION.
func (p Plugin) Label() string {
	if p.Exact {
		return p.Name + "@" + p.Version
	}
	return p.Name
}

// Group is a group to create if it does not exist. For an existing group, the settings in
// the catalogue apply.
type Group struct {
	Name       string
	Engine     string
	Machine    string
	Replicas   int
	Durability string
	// Options are the engine's options.
	Options map[string]string
	Limits  Limits
	// Quota limits the size of a new group's state, in bytes; 0 for no limit.
	Quota int64
	// OnCrash is what a new group does with a command that crashes its machine: "halt" or "skip"; "" if not set.
	OnCrash string
	// InheritAccess creates the group although the access rules of a destroyed one with that name will apply to it.
	InheritAccess bool
	Block
}

// Limits affect how commands are executed, so the catalogue records them. Zero fields take
// the framework's defaults.
type Limits struct {
	CommandBytes, ResultBytes int
	Sessions, SessionWindow   int
	SessionResultBytes        int
	CompareSeconds            int
	Keys, KeySeconds          int
	BacklogBytes              int
}

// Timing has the timeouts of this node's replicas. Zero fields take defaults.
type Timing struct {
	Heartbeat, Election           time.Duration
	StallAfter, MachineStallAfter time.Duration
}

// Snapshots configures when this node's replicas take snapshots, and how fast they write them.
type Snapshots struct {
	Entries, Bytes, BytesPerSec int64
}

// Backup configures scheduled backups of the whole cluster. The field Schedule is in the syntax
// of cron. The field To is a directory or s3://BUCKET/PREFIX.
type Backup struct {
	Schedule, To string
	// Continuous also archives every group's log there.
	Continuous bool
	// Keep is how many of the newest backups are kept. All backups that are younger than KeepFor
	// are kept too. If both are 0, all backups are kept.
	Keep    int
	KeepFor time.Duration
	// Recipients are the public keys for which backups are encrypted.
	Recipients []string
	S3         S3
}

// S3 configures the connection to an S3-compatible store.
type S3 struct {
	Endpoint, Region string
	PathStyle        bool
	CredentialsFile  string
	UseRole          bool
}

// Default addresses.
const (
	DefaultGossip = "127.0.0.1:7946"
	DefaultPeer   = "127.0.0.1:7950"
	DefaultClient = "127.0.0.1:7960"
)

// New returns a configuration with only the defaults.
func New() *Config {
	return &Config{
		Gossip: Gossip{Listener: Listener{Bind: DefaultGossip}, Timing: "lan"},
		Peer:   Listener{Bind: DefaultPeer},
		Client: Client{Listener: Listener{Bind: DefaultClient}},
		Log:    Log{Level: "info", Format: "text"},
		Where:  map[string]Place{},
	}
}

// Spell returns the name under which the user knows a setting, such as "gossip.bind".
func (c *Config) Spell(setting string) string { return cmp.Or(c.Fields[setting], setting) }

// Plugin finds the plugin block for NAME or NAME@VERSION. For NAME@VERSION, the result may also
// be the block NAME, if its version is VERSION. Without a block NAME, that name means NAME@1, as it does to the host of plugins.
func (c *Config) Plugin(name string) (Plugin, bool) {
	for _, p := range c.Plugins {
		if p.Label() == name || p.Version != "" && p.Name+"@"+p.Version == name {
			return p, true
		}
	}
	if !strings.Contains(name, "@") {
		return c.Plugin(name + "@1")
	}
	return Plugin{}, false
}

// Group finds a group by its name.
func (c *Config) Group(name string) (Group, bool) {
	i := slices.IndexFunc(c.Groups, func(g Group) bool { return g.Name == name })
	if i < 0 {
		return Group{}, false
	}
	return c.Groups[i], true
}
