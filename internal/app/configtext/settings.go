package configtext

import (
	"strings"

	"github.com/diarchy/diarchy/internal/app/config"
)

// A setting is one key of the configuration. Its path includes the block: "gossip.bind" is the
// key "bind" in the block "gossip". The function "into" returns a pointer to the variable for the
// value. The variable's type determines which values are valid.
type setting[T any] struct {
	path string
	help string
	into func(*T) any
}

// size is a number of bytes: a whole number, or text such as "64MiB".
type size struct{ to *int64 }

// sizeInt is like size, for a field of type int.
type sizeInt struct{ to *int }

// nodeSettings are all keys outside plugin and group blocks. Each key is also an environment
// variable (DIARCHY_GOSSIP_BIND) and a flag of the agent (--gossip-bind).
var nodeSettings = []setting[config.Config]{
	{"name", "this node's name, unique in the gossip pool (default: the one in the data directory, or else the host name)", func(c *config.Config) any { return &c.Name }},
	{"data_dir", "directory for the node's data", func(c *config.Config) any { return &c.DataDir }},
	{"insecure", "allow other hosts to reach the ports without TLS, a token and a gossip key", func(c *config.Config) any { return &c.Insecure }},
	{"manual_upgrade", "after an upgrade of all nodes, wait for 'diarchy upgrade finish' before using new formats", func(c *config.Config) any { return &c.ManualUpgrade }},
	{"zone", "failure domain of this node, such as its rack; each group's replicas are spread over zones", func(c *config.Config) any { return &c.Zone }},
	{"replace_after", "move a node's replicas to other nodes once it has been gone this long (default: never)", func(c *config.Config) any { return &c.ReplaceAfter }},
	{"balance_leaders", "hand leaderships over to nodes that lead fewer groups", func(c *config.Config) any { return &c.BalanceLeaders }},
	{"gossip.bind", "address for gossip, HOST:PORT", func(c *config.Config) any { return &c.Gossip.Bind }},
	{"gossip.advertise", "gossip address that other nodes use (default: same as gossip-bind)", func(c *config.Config) any { return &c.Gossip.Advertise }},
	{"gossip.join", "other nodes to join: addresses, dns+srv://, file:// or exec:// sources", func(c *config.Config) any { return &c.Gossip.Join }},
	{"gossip.bootstrap_expect", "number of nodes that form a new cluster", func(c *config.Config) any { return &c.Gossip.BootstrapExpect }},
	{"gossip.encrypt_file", "file with the gossip encryption key (made by 'diarchy keygen')", func(c *config.Config) any { return &c.Gossip.EncryptFile }},
	{"gossip.label", "name of the gossip pool; nodes with other labels cannot join", func(c *config.Config) any { return &c.Gossip.Label }},
	{"gossip.timing", "network that gossip is tuned for: lan, wan or local", func(c *config.Config) any { return &c.Gossip.Timing }},
	{"peer.bind", "address for replication, HOST:PORT", func(c *config.Config) any { return &c.Peer.Bind }},
	{"peer.advertise", "replication address that other nodes use (default: same as peer-bind)", func(c *config.Config) any { return &c.Peer.Advertise }},
	{"client.bind", "address for clients, HOST:PORT", func(c *config.Config) any { return &c.Client.Bind }},
	{"client.advertise", "client address that is given to clients (default: same as client-bind)", func(c *config.Config) any { return &c.Client.Advertise }},
	{"client.token_file", "file with the administrator's token", func(c *config.Config) any { return &c.Client.TokenFile }},
	{"client.readonly_token_file", "file with the read-only token", func(c *config.Config) any { return &c.Client.ReadonlyTokenFile }},
	{"client.pprof", "serve Go profiles at /debug/pprof", func(c *config.Config) any { return &c.Client.Pprof }},
	{"tls.ca_file", "certificate of the certificate authority (PEM)", func(c *config.Config) any { return &c.TLS.CAFile }},
	{"tls.cert_file", "this node's certificate (PEM)", func(c *config.Config) any { return &c.TLS.CertFile }},
	{"tls.key_file", "private key of this node's certificate (PEM)", func(c *config.Config) any { return &c.TLS.KeyFile }},
	{"tls.ca_key_file", "private key of the certificate authority (PEM), with which the node issues its own certificate", func(c *config.Config) any { return &c.TLS.CAKeyFile }},
	{"tls.hosts", "further names and addresses for the certificate that the node issues, such as a load balancer's", func(c *config.Config) any { return &c.TLS.Hosts }},
	{"log.level", "log level: debug, info, warn or error", func(c *config.Config) any { return &c.Log.Level }},
	{"log.format", "log format: text or json", func(c *config.Config) any { return &c.Log.Format }},
	{"log.slow_command", "log commands that take at least this long, with the time of each stage (default: none)", func(c *config.Config) any { return &c.Log.SlowCommand }},
	{"timing.heartbeat", "interval between heartbeats (default: the engine's)", func(c *config.Config) any { return &c.Timing.Heartbeat }},
	{"timing.election", "election timeout: how long followers wait for the leader (default: the engine's)", func(c *config.Config) any { return &c.Timing.Election }},
	{"timing.stall_after", "a leader gives up leadership if a disk call takes longer (default 2s)", func(c *config.Config) any { return &c.Timing.StallAfter }},
	{"timing.machine_stall_after", "a leader gives up leadership if its state machine takes longer for a call (default 1s)", func(c *config.Config) any { return &c.Timing.MachineStallAfter }},
	{"snapshot.entries", "take a snapshot after this many log entries (default 100000, and more for a large state)", func(c *config.Config) any { return &c.Snapshots.Entries }},
	{"snapshot.bytes", "take a snapshot after this many bytes of commands (default 64MiB, and more for a large state)", func(c *config.Config) any { return size{&c.Snapshots.Bytes} }},
	{"snapshot.bytes_per_sec", "maximum speed of writing a snapshot, in bytes a second (default 64MiB)", func(c *config.Config) any { return size{&c.Snapshots.BytesPerSec} }},
	{"backup.schedule", "when to save the whole cluster, as in cron: \"0 3 * * *\" or @daily, in UTC", func(c *config.Config) any { return &c.Backup.Schedule }},
	{"backup.to", "where backups go: a directory that all nodes share, or s3://BUCKET/PREFIX", func(c *config.Config) any { return &c.Backup.To }},
	{"backup.continuous", "also archive every command there within seconds, to restore to any time", func(c *config.Config) any { return &c.Backup.Continuous }},
	{"backup.keep", "number of backups to keep (default: all)", func(c *config.Config) any { return &c.Backup.Keep }},
	{"backup.keep_for", "keep backups at least this long", func(c *config.Config) any { return &c.Backup.KeepFor }},
	{"backup.recipients", "encrypt backups for these public keys of age-keygen", func(c *config.Config) any { return &c.Backup.Recipients }},
	{"backup.s3.endpoint", "URL of the S3 server (default: Amazon's)", func(c *config.Config) any { return &c.Backup.S3.Endpoint }},
	{"backup.s3.region", "region of the S3 bucket", func(c *config.Config) any { return &c.Backup.S3.Region }},
	{"backup.s3.path_style", "put the bucket into the path of URLs, not into the host name", func(c *config.Config) any { return &c.Backup.S3.PathStyle }},
	{"backup.s3.credentials_file", "file with the keys for S3, like ~/.aws/credentials (default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY)", func(c *config.Config) any { return &c.Backup.S3.CredentialsFile }},
	{"backup.s3.use_role", "get the keys for S3 from the cloud role of the server, task or pod", func(c *config.Config) any { return &c.Backup.S3.UseRole }},
	{"deploy.signers_file", "file with the SSH keys that may sign builds for 'diarchy deploy' (default: the node takes none)", func(c *config.Config) any { return &c.Deploy.SignersFile }},
	{"deploy.user", "account that deployed builds run as (default: the node's own)", func(c *config.Config) any { return &c.Deploy.Process.User }},
	{"deploy.read_paths", "further files and directories that deployed builds may read", func(c *config.Config) any { return &c.Deploy.ReadPaths }},
	{"deploy.unconfined", "let deployed builds reach all files and sockets that their account can", func(c *config.Config) any { return &c.Deploy.Unconfined }},
	{"deploy.env", "environment of deployed builds: KEY=VALUE,…", func(c *config.Config) any { return &c.Deploy.Process.Env }},
	{"deploy.python", "interpreter of deployed builds in Python (default /usr/bin/python3)", func(c *config.Config) any { return &c.Deploy.Python }},
	{"deploy.node", "interpreter of deployed builds in TypeScript (default /usr/bin/node)", func(c *config.Config) any { return &c.Deploy.Node }},
	{"deploy.batch_deadline", "time limit of a deployed build for a batch (default 30s)", func(c *config.Config) any { return &c.Deploy.Process.BatchDeadline }},
	{"deploy.load_deadline", "time limit of a deployed build for loading its state (default 10m)", func(c *config.Config) any { return &c.Deploy.Process.LoadDeadline }},
	{"deploy.limits.memory", "memory of each deployed build's process (default: no limit)", func(c *config.Config) any { return size{&c.Deploy.Process.Limits.Memory} }},
	{"deploy.limits.open_files", "open files of each deployed build's process", func(c *config.Config) any { return &c.Deploy.Process.Limits.OpenFiles }},
	{"deploy.limits.answer", "maximum size of one message from a deployed build", func(c *config.Config) any { return sizeInt{&c.Deploy.Process.Limits.Answer} }},
}

var pluginSettings = []setting[config.Plugin]{
	{"path", "", func(p *config.Plugin) any { return &p.Path }},
	{"sha256", "", func(p *config.Plugin) any { return &p.SHA256 }},
	{"version", "", func(p *config.Plugin) any { return &p.Version }},
	{"args", "", func(p *config.Plugin) any { return &p.Args }},
	{"env", "", func(p *config.Plugin) any { return &p.Env }},
	{"files", "", func(p *config.Plugin) any { return &p.Files }},
	{"user", "", func(p *config.Plugin) any { return &p.User }},
	{"batch_deadline", "", func(p *config.Plugin) any { return &p.BatchDeadline }},
	{"load_deadline", "", func(p *config.Plugin) any { return &p.LoadDeadline }},
	{"limits.memory", "", func(p *config.Plugin) any { return size{&p.Limits.Memory} }},
	{"limits.open_files", "", func(p *config.Plugin) any { return &p.Limits.OpenFiles }},
	{"limits.answer", "", func(p *config.Plugin) any { return sizeInt{&p.Limits.Answer} }},
}

var groupSettings = []setting[config.Group]{
	{"engine", "", func(g *config.Group) any { return &g.Engine }},
	{"machine", "", func(g *config.Group) any { return &g.Machine }},
	{"replicas", "", func(g *config.Group) any { return &g.Replicas }},
	{"durability", "", func(g *config.Group) any { return &g.Durability }},
	{"options", "", func(g *config.Group) any { return &g.Options }},
	{"quota", "", func(g *config.Group) any { return size{&g.Quota} }},
	{"on_crash", "", func(g *config.Group) any { return &g.OnCrash }},
	{"inherit_access", "", func(g *config.Group) any { return &g.InheritAccess }},
	{"limits.command_bytes", "", func(g *config.Group) any { return sizeInt{&g.Limits.CommandBytes} }},
	{"limits.result_bytes", "", func(g *config.Group) any { return sizeInt{&g.Limits.ResultBytes} }},
	{"limits.sessions", "", func(g *config.Group) any { return &g.Limits.Sessions }},
	{"limits.session_window", "", func(g *config.Group) any { return &g.Limits.SessionWindow }},
	{"limits.session_result_bytes", "", func(g *config.Group) any { return sizeInt{&g.Limits.SessionResultBytes} }},
	{"limits.compare_seconds", "", func(g *config.Group) any { return &g.Limits.CompareSeconds }},
	{"limits.keys", "", func(g *config.Group) any { return &g.Limits.Keys }},
	{"limits.key_seconds", "", func(g *config.Group) any { return &g.Limits.KeySeconds }},
	{"limits.backlog_bytes", "", func(g *config.Group) any { return sizeInt{&g.Limits.BacklogBytes} }},
}

// Flag describes a node setting as a command line flag.
type Flag struct {
	Name, Help string
	// Bool is true if the flag needs no value.
	Bool bool
	// List is true if the setting has several values, which commas separate.
	List bool
}

// Flags lists the node settings as flags of the command line.
func Flags() []Flag {
	out := make([]Flag, 0, len(nodeSettings))
	for _, s := range nodeSettings {
		_, isBool := s.into(&config.Config{}).(*bool)
		_, isList := s.into(&config.Config{}).(*[]string)
		out = append(out, Flag{Name: flagName(s.path), Help: s.help, Bool: isBool, List: isList})
	}
	return out
}

func flagName(path string) string { return strings.NewReplacer(".", "-", "_", "-").Replace(path) }

func variableName(path string) string {
	return "DIARCHY_" + strings.ToUpper(strings.ReplaceAll(path, ".", "_"))
}
