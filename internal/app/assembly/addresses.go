package assembly

import (
	"net"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/storage"
)

// addressesFile has the addresses that a node with wildcard ports has advertised. With them it starts
// again after its server has gained another address. Earlier releases ignore the file.
const addressesFile = "addresses.json"

type advertised struct {
	Gossip string `json:"gossip"`
	Peer   string `json:"peer"`
	Client string `json:"client"`
}

// loadAdvertised returns zero if the file is missing or corrupt. The node then chooses as at its first start.
func loadAdvertised(dataDir string) (a advertised) {
	if storage.ReadJSON(storage.OS, filepath.Join(dataDir, addressesFile), &a) != nil {
		return advertised{}
	}
	return a
}

// storedAddress is config.Known.StoredAddress.
func storedAddress(dataDir, port string) string {
	a := loadAdvertised(dataDir)
	return map[string]string{"gossip": a.Gossip, "peer": a.Peer, "client": a.Client}[port]
}

// saveAdvertised writes the file if the node needs it and its content has changed.
func saveAdvertised(c *config.Config) error {
	isWildcard := func(bind string) bool {
		host, _, err := net.SplitHostPort(bind)
		return err == nil && !config.IsHost(host)
	}
	now := advertised{c.Gossip.Advertise, c.Peer.Advertise, c.Client.Advertise}
	if !slices.ContainsFunc([]string{c.Gossip.Bind, c.Peer.Bind, c.Client.Bind}, isWildcard) || now == loadAdvertised(c.DataDir) {
		return nil
	}
	return storage.WriteJSON(storage.OS, filepath.Join(c.DataDir, addressesFile), now)
}
