package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

const initLong = `Write the files of a new cluster with TLS, encrypted gossip and a token. Nothing is overwritten.

  DIR/node     the same for every server: node.hcl, the CA and its key, the gossip key, the token
  DIR/client   for operators: the CA's certificate and the token

Each node issues its own certificate. So whoever reads DIR/node can act as any node or
client: keep it in a secret store, and not in an image.`

const initConfig = `# The same on every server. A node is named after its host at its first start.
data_dir = %s

# When a server has been gone this long, its replicas move to the others.
replace_after = "10m"

# Do not add bootstrap_expect: new servers that reach no old one would form an empty cluster.
gossip {
  bind         = "0.0.0.0:7946"
  join         = [%s]
  encrypt_file = "${config_dir}/gossip.key"
}

peer {
  bind = "0.0.0.0:7950"
}

client {
  bind       = "0.0.0.0:7960"
  token_file = "${config_dir}/token"
}

# The node issues its own certificate, for its name, its addresses and these hosts.
tls {
  ca_file     = "${config_dir}/ca.pem"
  ca_key_file = "${config_dir}/ca-key.pem"
  hosts       = [%s]
}
`

const initNextSteps = `Wrote %[1]s for all servers, and %[2]s for operators. Both hold secrets.

Start the first three servers, once, with this flag or DIARCHY_GOSSIP_BOOTSTRAP_EXPECT=3:

  diarchy agent -c %[1]s --gossip-bootstrap-expect 3

From then on, start every server without it:

  diarchy agent -c %[1]s

Connect:

  export DIARCHY_ADDR=%[3]s
  export DIARCHY_CA_FILE=%[2]s/ca.pem DIARCHY_TOKEN_FILE=%[2]s/token
  diarchy status`

type initFlags struct {
	join, hosts []string
	dataDir     string
}

func initCommand() *cobra.Command {
	var f initFlags
	cmd := &cobra.Command{
		Use: "init DIR", Short: "Write the configuration and secrets of a new cluster", Long: initLong,
		Example: "  diarchy init --join dns://nodes.example:7946 cluster\n" +
			"  diarchy init --join 10.0.0.1 --join 10.0.0.2 --join 10.0.0.3 cluster\n" +
			"  diarchy init --join exec:///usr/local/bin/diarchy-peers --host diarchy.example cluster",
		Args: exactly("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, err := f.config()
			if err != nil {
				return err
			}
			node, client := filepath.Join(args[0], "node"), filepath.Join(args[0], "client")
			if err := inNewDirs([]string{node, client}, func() error { return writeCluster(node, client, text) }); err != nil {
				return err
			}
			addr := net.JoinHostPort(cmp.Or(cmp.Or(f.sharedHosts()...), "SERVER"), "7960")
			return done(cmd, map[string]string{"node": node, "client": client}, initNextSteps, node, client, addr)
		},
	}
	cmd.Flags().StringArrayVar(&f.join, "join", nil, "where nodes find each other: an address, or a dns://, dns+srv://, file:// or exec:// source; may be repeated")
	cmd.Flags().StringSliceVar(&f.hosts, "host", nil, "a further name at which clients reach the nodes, such as a load balancer's; may be repeated")
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "/var/lib/diarchy", "directory for the node's data on each server")
	return cmd
}

// config checks the flags, and returns the text of node.hcl.
func (f *initFlags) config() (string, error) {
	if len(f.join) == 0 {
		return "", usagef("'diarchy init' needs --join: where nodes find each other, such as dns://nodes.example:7946")
	}
	if f.dataDir == "" {
		return "", usagef("--data-dir is empty: expected a directory")
	}
	for _, source := range f.join {
		if !strings.Contains(source, "://") && strings.Contains(source, ",") {
			return "", usagef("--join %q: repeat the flag for each address", source)
		}
		if _, err := discovery.ParseSource(source); err != nil {
			return "", usagef("--join: %s", err)
		}
	}
	for _, host := range f.sharedHosts() {
		if !config.IsHost(host) {
			return "", usagef("host %q: expected an IP address or a host name, without a port", host)
		}
	}
	text := fmt.Sprintf(initConfig, quoteHCL(f.dataDir), quoteHCL(f.join...), quoteHCL(f.sharedHosts()...))
	if _, problems := configtext.Parse("node.hcl", []byte(text)); problems.Err() != nil {
		return "", usagef("the flags make no valid configuration: %s", problems.Err())
	}
	return text, nil
}

// sharedHosts returns the hosts for all certificates. A name at which nodes find each other serves clients too.
func (f *initFlags) sharedHosts() []string {
	hosts := slices.Clone(f.hosts)
	for _, source := range f.join {
		host := strings.TrimPrefix(source, "dns://")
		if strings.Contains(host, "://") {
			continue
		}
		if h, _, err := net.SplitHostPort(host); err == nil {
			host = h
		}
		if net.ParseIP(host) == nil && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// quoteHCL returns string literals, separated by commas.
func quoteHCL(values ...string) string {
	var quoted []string
	for _, v := range values {
		quoted = append(quoted, dev.Quote(v))
	}
	return strings.Join(quoted, ", ")
}

// inNewDirs creates private directories, and calls fill. After an error it removes those that it has created.
func inNewDirs(dirs []string, fill func() error) (err error) {
	for _, dir := range dirs {
		if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
			return err
		}
		if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s exists already and is not overwritten; choose another directory", dir)
		} else if err != nil {
			return err
		}
		defer func() {
			if err != nil {
				err = errors.Join(err, os.RemoveAll(dir))
			}
		}()
	}
	return fill()
}

func writeCluster(node, client, configuration string) error {
	if err := certs.CreateCA(caPair(node), certs.CAOptions{}); err != nil {
		return err
	}
	ca, err := os.ReadFile(caPair(node).Cert)
	if err != nil {
		return err
	}
	token := []byte(discovery.Keygen() + "\n")
	return errors.Join(
		os.WriteFile(filepath.Join(node, "node.hcl"), []byte(configuration), 0o644),
		os.WriteFile(filepath.Join(node, "gossip.key"), []byte(discovery.Keygen()+"\n"), 0o600),
		os.WriteFile(filepath.Join(node, "token"), token, 0o600),
		os.WriteFile(filepath.Join(client, "token"), token, 0o600),
		os.WriteFile(caPair(client).Cert, ca, 0o644),
	)
}
