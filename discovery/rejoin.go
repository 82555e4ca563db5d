package discovery

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// rejoinFile stores the gossip addresses of known members. So a restarted node finds
// the other nodes even if its join addresses no longer work. The file is only a hint:
// it is ignored if it is damaged or missing.
type rejoinFile struct {
	fs    storage.FS
	path  string
	saved string
}

const (
	rejoinName = "gossip-peers"
	rejoinMax  = 64
	rejoinHead = "# Gossip addresses of the members that this node knew last. Written by diarchy.\n"
)

func rejoinIn(fsys storage.FS, dir string) rejoinFile {
	if dir == "" {
		return rejoinFile{}
	}
	return rejoinFile{fs: fsys, path: filepath.Join(dir, rejoinName)}
}

// load returns the addresses saved by this process or an earlier one.
func (f *rejoinFile) load() ([]string, error) {
	if f.path == "" {
		return nil, nil
	}
	text, err := readSmallFile(f.fs, f.path, sourceBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseAddrLines(text)
}

// save writes addrs if they have changed. With no addresses it keeps the old file,
// because a node that sees nobody still needs to find the other nodes.
func (f *rejoinFile) save(addrs []string) error {
	if f.path == "" || len(addrs) == 0 {
		return nil
	}
	text := rejoinHead + strings.Join(addrs, "\n") + "\n"
	if text == f.saved {
		return nil
	}
	if err := storage.WriteFile(f.fs, f.path, []byte(text)); err != nil {
		return err
	}
	f.saved = text
	return nil
}

// saveRejoin saves the addresses of the other members, except those that have left. Alive members
// come first, because the file holds at most rejoinMax addresses.
// A node without a cluster saves no member of one, because that may be the wrong one of two.
func (p *Pool) saveRejoin(cluster engine.UUID, records []record) {
	var addrs []string
	for _, status := range []Status{Alive, Failed} {
		for i := range records {
			r := &records[i]
			if cluster == (engine.UUID{}) && r.meta.Cluster != cluster {
				continue
			}
			if r.status == status && r.name != p.cfg.Name && !slices.Contains(addrs, r.addr.String()) {
				addrs = append(addrs, r.addr.String())
			}
		}
	}
	if err := p.rejoin.save(addrs[:min(len(addrs), rejoinMax)]); err != nil {
		p.log.Warn("could not save the known gossip addresses; after a restart this node has only its configured join addresses", "error", err)
	}
}
