package cli

import (
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// devNodeHome sets the flags for 'agent --dev', which runs a cluster of one node. The node's data
// goes into a subdirectory of --data-dir or DIARCHY_DATA_DIR or, without these, of a temporary
// directory. Other flags that the user has set stay as they are.
func devNodeHome(cmd *cobra.Command) (*dev.Home, error) {
	home, err := dev.OpenHome(setting(cmd, "data-dir", "DIARCHY_DATA_DIR"))
	if err != nil {
		return nil, err
	}
	taken := map[int]bool{}
	for _, s := range [][2]string{
		{"name", "dev"}, {"data-dir", filepath.Join(home.Dir, "node")}, {"gossip-bootstrap-expect", "1"}, {"gossip-timing", "local"},
		{"gossip-bind", ""}, {"peer-bind", ""}, {"client-bind", ""},
	} {
		flag, value := s[0], s[1]
		if port, ok := devNodePorts[flag]; ok && !cmd.Flags().Changed(flag) {
			free, err := dev.Port(port, taken)
			if err != nil {
				return nil, err
			}
			value = dev.Loopback(free)
		}
		if flag == "data-dir" || !cmd.Flags().Changed(flag) {
			if err := cmd.Flags().Set(flag, value); err != nil {
				return nil, err
			}
		}
	}
	return home, nil
}

var devNodePorts = map[string]int{"gossip-bind": 7946, "peer-bind": 7950, "client-bind": 7960}

// addDevGroup adds a key-value group if no group is configured, and lets this user deploy if nobody may.
func addDevGroup(c *config.Config, problems config.Problems) config.Problems {
	if problems.Err() == nil && c.Deploy.SignersFile == "" {
		c.Deploy = devDeploy()
	}
	if problems.Err() == nil && len(c.Groups) == 0 {
		c.Groups = append(c.Groups, config.Group{Name: "kv", Engine: "raft", Machine: "builtin:kv", Replicas: 1, Durability: "disk"})
	}
	return problems
}
