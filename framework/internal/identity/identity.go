package identity

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// Config is what an Identity needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID   engine.NodeID
	Name string

	SystemEngine  string
	SystemOptions map[string]string

	Dir     *datadir.Dir
	Changed *notify.Signal // raised when the node's replicas, cluster or registration change
	Log     *slog.Logger
}

// Identity keeps the content of node.json in memory, and changes that only after the file. It is safe for concurrent use.
type Identity struct {
	cfg Config

	mu     sync.Mutex
	record datadir.Node
	closed bool // the node joins no cluster any more
}

// New returns an Identity without a cluster. Open reads the stored one.
func New(c Config) *Identity { return &Identity{cfg: c} }

// Open reads node.json, or writes it in a new directory.
func (id *Identity) Open() (err error) {
	id.mu.Lock()
	defer id.mu.Unlock()
	id.record, err = id.cfg.Dir.Claim(id.cfg.ID, id.cfg.Name)
	return err
}

// Close waits for a write of node.json that has begun, and makes adopt fail from then on.
func (id *Identity) Close() {
	id.mu.Lock()
	defer id.mu.Unlock()
	id.closed = true
}

// Cluster is zero until the node has formed or joined a cluster.
func (id *Identity) Cluster() engine.UUID {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.record.Cluster
}

// Founders returns the first members of the system group, on founding nodes only.
func (id *Identity) Founders() []engine.NodeID {
	id.mu.Lock()
	defer id.mu.Unlock()
	return slices.Clone(id.record.System)
}

// SystemID returns the id of the cluster's system group.
func (id *Identity) SystemID() engine.UUID { return catalogue.SystemGroupID(id.Cluster()) }

// Level returns the feature level that is stored in this node's data directory.
func (id *Identity) Level() int {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.record.Format
}

// PrepareLevel stores a new feature level, which is the first step in metadata/levels.go.
func (id *Identity) PrepareLevel(to int) error {
	if err := level.Check("the cluster", to); err != nil {
		return engine.ErrUnsupported.Because("%s", err)
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if to <= id.record.Format {
		return nil
	}
	r := id.record
	r.Format = to
	if err := id.store(r); err != nil {
		return fmt.Errorf("store feature level %d: %w", to, err)
	}
	id.cfg.Log.Info("this node's data is for a new feature level: older releases cannot use it any more", "level", to)
	return nil
}

// Adopt stores the cluster's id, founders and feature level before the node acts in that
// cluster.
func (id *Identity) Adopt(ctx context.Context, cluster engine.UUID, system []engine.NodeID, toLevel int) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return engine.ErrDeadline
	case id.closed:
		return engine.ErrStopped
	case id.record.Cluster == cluster:
		return nil
	case id.record.Cluster != (engine.UUID{}):
		return engine.ErrConflict.Because("this node belongs to cluster %s and cannot become part of %s: give it another, empty data_dir for that, and keep this one", id.record.Cluster, cluster)
	}
	r := id.record
	r.Cluster, r.System, r.Format = cluster, system, max(r.Format, toLevel)
	if err := id.store(r); err != nil {
		return err
	}
	id.cfg.Changed.Raise()
	return nil
}

// store replaces node.json and the record in memory. The caller holds mu.
func (id *Identity) store(r datadir.Node) error {
	if err := id.cfg.Dir.WriteNode(r); err != nil {
		return err
	}
	id.record = r
	return nil
}

// SystemRecord returns this node's replica of the system group, if the node is one of the
// group's first members.
func (id *Identity) SystemRecord() (datadir.Record, bool) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.record.Cluster == (engine.UUID{}) || !slices.Contains(id.record.System, id.cfg.ID) {
		return datadir.Record{}, false
	}
	spec := id.systemSpec(len(id.record.System))
	return datadir.Record{
		Group: service.GroupInfo{
			GroupSpec: spec, ID: catalogue.SystemGroupID(id.record.Cluster),
			Placed: slices.Clone(id.record.System), System: true,
		},
		Founders: slices.Clone(id.record.System),
	}, true
}

func (id *Identity) systemSpec(replicas int) service.GroupSpec {
	s := service.GroupSpec{Name: service.SystemGroup, Engine: id.cfg.SystemEngine, Machine: catalogue.MachineName, Replicas: replicas, Options: id.cfg.SystemOptions}
	return s.WithDefaults()
}

// NewUUID returns a random UUID (version 4). It does not use the library's own source, which a program may have seeded.
func NewUUID() engine.UUID { return engine.UUID(uuid.Must(uuid.NewRandomFromReader(rand.Reader))) }

// ErrNotFormed is the error of a request that needs a cluster. It did not happen.
var ErrNotFormed = engine.ErrNoQuorum.Because("this node has not formed or joined a cluster yet")
