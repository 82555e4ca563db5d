package framework

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

// This file has what a program may do with a data directory without opening a node. Package datadir does it.

// LoadNodeID returns the id of the node that a data directory belongs to. In a new directory
// it chooses a random id and stores it. While another process uses the directory, the error
// names that process.
func LoadNodeID(dir string) (engine.NodeID, error) { return LoadNodeIDOn(storage.OS, dir) }

// LoadNodeIDOn is LoadNodeID for a node with NodeConfig.FS.
func LoadNodeIDOn(fsys storage.FS, dir string) (engine.NodeID, error) {
	return datadir.At(fsys, dir, nil).NodeID(identity.NewUUID)
}

// CheckDataDir returns an error if a node with the given name could not start in a data
// directory. It changes nothing. The directory need not exist yet, and the node may be
// running.
func CheckDataDir(dir, name string) error {
	return datadir.At(storage.OS, dir, nil).Check(name)
}

// StoredNodeName returns the name of the node that a data directory belongs to. It returns "" if no node has started
// there, or if the name cannot be read: CheckDataDir then says why. It changes nothing.
func StoredNodeName(dir string) string { return datadir.At(storage.OS, dir, nil).NodeName() }

// AcceptDataDir makes a stopped node's data directory count as that node, although it is an old copy, such as an image
// that was put back. All its replicas open again, and any other copy is refused from then on. The replicas have
// forgotten what the node has acknowledged since the copy was made, so their groups may lose that. The file system is
// that of NodeConfig.FS, and the result is the node's name.
func AcceptDataDir(fsys storage.FS, dir string) (name string, err error) {
	return datadir.At(fsys, dir, nil).Accept(time.Now())
}

// LocalReplica is a replica found in a data directory.
type LocalReplica struct {
	Group service.GroupInfo
	// EngineDir is the engine's own directory. During a switch of engines, NextEngineDir is that of the new
	// one, which may not exist yet.
	EngineDir, NextEngineDir string
	// Removed: the replica is no longer a member. Its data is kept, but it does not run.
	Removed bool
}

// LocalReplicas lists the replicas in a data directory. It takes no lock and changes
// nothing, so the node may be running. Replicas with a damaged group.json are left out.
// If all are damaged, it returns an error.
func LocalReplicas(dataDir string) ([]LocalReplica, error) {
	return localReplicasOn(storage.OS, dataDir)
}

// localReplicasOn is LocalReplicas for a node with NodeConfig.FS.
func localReplicasOn(fsys storage.FS, dataDir string) ([]LocalReplica, error) {
	d := datadir.At(fsys, dataDir, nil)
	records, err := d.Readable()
	var out []LocalReplica
	for _, r := range records {
		out = append(out, localReplica(r, d.GroupPath(r.Group.ID)))
	}
	return out, err
}

// LocalReplicaAt returns the replica whose directory contains path, at any depth. It
// changes nothing. Outside any replica's directory the error is fs.ErrNotExist.
func LocalReplicaAt(path string) (LocalReplica, error) {
	r, dir, err := datadir.RecordAbove(path)
	if err != nil {
		return LocalReplica{}, err
	}
	return localReplica(r, dir), nil
}

func localReplica(r datadir.Record, dir string) LocalReplica {
	out := LocalReplica{Group: r.Group, EngineDir: datadir.EngineDir(dir, r.Group.Era.ID), Removed: r.Removed}
	if w := r.Group.Switch; w != nil {
		out.NextEngineDir = datadir.EngineDir(dir, w.To.ID)
	}
	return out
}

// RecoverConfig configures RecoverGroup.
type RecoverConfig struct {
	DataDir string
	// FS is the file system of DataDir, as in NodeConfig.
	FS storage.FS
	// Group is a name or an id; "system" means the system group.
	Group string
	// Peers are the surviving members, by id or name, including this node. Use the same
	// list on each survivor.
	Peers []engine.NodeID
	// AcceptLoss must be true, or nothing is changed.
	AcceptLoss bool
	// DryRun only writes the report, even with AcceptLoss. It is no error then that the
	// loss is not accepted.
	DryRun  bool
	Engines map[string]engine.Driver
	// TermText formats a term in the engine's own vocabulary; nil means "term N".
	TermText func(engine string, t engine.Term) string
	// Out receives the report for the operator.
	Out    io.Writer
	Logger *slog.Logger
	// Now is the clock for the name of the directory that keeps the old replica; nil means time.Now.
	Now func() time.Time
}

// RecoverGroup replaces the membership of a group that has lost its quorum for ever. Only the
// surviving members stay. The node must be stopped. Commands that no survivor has are lost, and
// uncommitted commands may become committed. The report says what this replica contributes.
// The group begins a new incarnation, so that excluded members cannot rejoin and clients notice
// that the history has changed.
//
// RecoverGroup changes no file of the replica: it sets the replica aside, and puts a recovered copy
// in its place. After an error or a crash it may be called again. Until the
// recovered replica has run, a call with the same peers changes nothing, and a call with other
// peers replaces the earlier recovery.
func RecoverGroup(ctx context.Context, c RecoverConfig) error {
	return datadir.Recover(ctx, datadir.RecoverConfig(c))
}

// ExportConfig configures ExportLocal.
type ExportConfig struct {
	// Group is a group's name, or the name of a directory in groups/ of DataDir. TempDir is an empty directory with room
	// for twice the replica's log and snapshots. The caller removes it.
	DataDir, Group, TempDir string
	Engines                 map[string]engine.Driver
	Logger                  *slog.Logger
}

// ExportLocal writes an export of a replica that does not run, and returns its directory. That is any replica of a stopped
// node, and on a running node one that was removed or set aside, as after a take-over. It changes no file of the replica.
// The export has the replica's whole log, whose last commands may never have been committed. The report's Position is the
// end of that log, and its Number is that of the state with which the export begins.
func ExportLocal(ctx context.Context, c ExportConfig, w io.Writer) (dir string, _ service.SnapshotReport, _ error) {
	return datadir.Export(ctx, datadir.ExportConfig(c), w)
}
