package discovery

import (
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

const (
	addressBookName = "peer-addresses.json"
	// addressBookMax is the number of entries beyond which the book drops the nodes that gossip no longer lists.
	addressBookMax = 1024
)

// addressBook stores the last peer address of each node of the cluster, and this node's own addresses. So a restarted node
// replicates at once, without gossip or DNS. An outdated entry costs at most a failed connection, because the handshake verifies a node's identity.
// A file that is missing or corrupt counts as empty.
type addressBook struct {
	fs   storage.FS
	path string // "" keeps no file

	mu      sync.Mutex
	content addressBookFile
	isDirty bool
}

type addressBookFile struct {
	Own   location                 `json:"own"`
	Peers map[engine.NodeID]string `json:"peers"`
}

// A location is where a node runs, and in which gossip pool.
type location struct {
	Ports      [2]announcement `json:"ports"` // see advertisedPorts
	GossipPort uint16          `json:"gossip_port"`
	PeerPort   uint16          `json:"peer_port"`
	Label      string          `json:"label,omitempty"`
	// KeyNames identify the gossip keys, and do not reveal them.
	KeyNames string `json:"key_names,omitempty"`
}

func loadAddressBook(fsys storage.FS, dir string) *addressBook {
	b := &addressBook{fs: fsys}
	if dir != "" {
		b.path = filepath.Join(dir, addressBookName)
		if storage.ReadJSON(fsys, b.path, &b.content) != nil {
			b.content = addressBookFile{}
		}
	}
	if b.content.Peers == nil {
		b.content.Peers = map[engine.NodeID]string{}
	}
	return b
}

// startAt forgets the peers of a node that starts at another location. It may run on a copy of a data directory, which has
// the original's identity and must reach nobody unless gossip admits it.
func (b *addressBook) startAt(own location) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if own != b.content.Own {
		clear(b.content.Peers)
		b.content.Own, b.isDirty = own, true
	}
}

// update notes this node's location and the addresses of its cluster's live members. Only one goroutine calls it at a time.
func (b *addressBook) update(own location, self engine.NodeID, cluster engine.UUID, records []record) error {
	b.mu.Lock()
	peers, listed := maps.Clone(b.content.Peers), map[engine.NodeID]bool{}
	for i := range records {
		r := &records[i]
		id := engine.NodeID(r.meta.ID.String())
		listed[id] = true
		if r.status == Alive && id != self && r.meta.Cluster == cluster && cluster != (engine.UUID{}) {
			peers[id] = r.peerAddr()
		}
	}
	if len(peers) > addressBookMax {
		maps.DeleteFunc(peers, func(id engine.NodeID, _ string) bool { return !listed[id] })
	}
	mustWrite := b.isDirty || own != b.content.Own || !maps.Equal(peers, b.content.Peers)
	content := addressBookFile{Own: own, Peers: peers}
	b.content = content
	b.mu.Unlock()
	if !mustWrite || b.path == "" {
		return nil
	}
	err := storage.WriteJSON(b.fs, b.path, content)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isDirty = err != nil
	return err
}

func (b *addressBook) peerAddr(id engine.NodeID) (string, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	addr, ok := b.content.Peers[id]
	return addr, ok
}

func (b *addressBook) nodes() []engine.NodeID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.content.Peers))
}

// Missing returns the nodes that this node knew before and that gossip does not list, as after a restart while they are down.
// It is empty until gossip has run for as long as it takes to detect a failure. PeerAddr still has their last addresses.
func (p *Pool) Missing() []engine.NodeID {
	if !p.isSettled.Load() {
		return nil
	}
	listed := map[engine.NodeID]bool{}
	for _, m := range slices.Concat(p.Members(), p.Strangers()) {
		listed[m.ID] = true
	}
	return slices.DeleteFunc(p.book.nodes(), func(id engine.NodeID) bool { return listed[id] })
}
