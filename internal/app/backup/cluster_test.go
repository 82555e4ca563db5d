package backup

import (
	"cmp"
	"context"
	"io"
	"slices"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// cluster is a cluster in memory. The archive of a group is the group's plain state.
type cluster struct {
	mu     sync.Mutex
	groups map[string]*group
	// onBackup, if set, is called before each backup of a group.
	onBackup func(group string)
	// onRestore, if set, is called at the start of a restore with OnlyEmpty.
	onRestore func(group string)
	// hung is the name of a group whose leader never answers.
	hung string
	// access is true if the state of the group "system" was restored.
	access bool
	// created lists the groups that a restore of the group "system" creates.
	created []string
	made    int
	// programs has the bundles, by machine.
	programs map[string][]byte
}

type group struct {
	service.GroupInfo
	state  string
	number uint64
	err    error // returned by Backup and CreateGroup
	// starting is the number of further calls of GroupStatus that report a leader which has not
	// executed its log yet.
	starting int
	check    *service.ArchiveCheck
}

func newCluster(names ...string) *cluster {
	c := &cluster{groups: map[string]*group{}, programs: map[string][]byte{}}
	c.add("system", "the catalogue").System = true
	for _, n := range names {
		c.add(n, "state of "+n)
	}
	return c
}

func (c *cluster) add(name, state string) *group {
	c.made++
	g := &group{state: state, number: uint64(len(state))}
	g.Name, g.Machine, g.Replicas, g.ID = name, "builtin:kv", 3, engine.UUID{byte(c.made)}
	c.groups[name] = g
	return g
}

func (c *cluster) state(name string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.groups[name]; g != nil {
		return g.state
	}
	return "no such group"
}

func (c *cluster) Groups(context.Context) ([]service.GroupInfo, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []service.GroupInfo
	for _, g := range c.groups {
		out = append(out, g.GroupInfo)
	}
	slices.SortFunc(out, func(a, b service.GroupInfo) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

func (c *cluster) GroupStatus(_ context.Context, name string) (service.GroupStatus, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[name]
	if g == nil {
		return service.GroupStatus{}, engine.ErrNoSuchGroup
	}
	r := service.ReplicaStatus{Node: "n1", Reachable: true, Number: g.number, Applied: 9, Last: 9, Machine: service.MachineStatus{State: "running", Machine: g.Machine}}
	r.ArchiveCheck, r.Level = g.check, g.Level
	if g.starting > 0 {
		g.starting--
		r.Number, r.Applied = 0, 0
	}
	return service.GroupStatus{GroupInfo: g.GroupInfo, Leader: "n1", Replicas: []service.ReplicaStatus{r}}, nil
}

func (c *cluster) CreateGroup(_ context.Context, s service.GroupSpec) (service.GroupInfo, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.Machine != "builtin:kv" && c.programs[s.Machine] == nil {
		return service.GroupInfo{}, engine.ErrInvalid.Because("machine %q is not here", s.Machine)
	}
	g := c.add(s.Name, "")
	g.GroupSpec = s
	return g.GroupInfo, nil
}

func (c *cluster) DestroyGroup(_ context.Context, name, _ string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.groups, name)
	return nil
}

func (c *cluster) Backup(ctx context.Context, name string, w io.Writer) (service.SnapshotReport, error) {
	if c.onBackup != nil {
		c.onBackup(name)
	}
	if name == c.hung {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return service.SnapshotReport{}, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.groups[name]
	if g == nil {
		return service.SnapshotReport{}, engine.ErrNoSuchGroup
	}
	if g.err != nil {
		return service.SnapshotReport{}, g.err
	}
	_, err := io.WriteString(w, g.state)
	return service.SnapshotReport{Number: g.number}, err
}

func (c *cluster) load(name string, r io.Reader) (service.SnapshotReport, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return service.SnapshotReport{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if name == service.SystemGroup {
		c.access = true
		for _, name := range c.created {
			c.add(name, "")
		}
		return service.SnapshotReport{Catalogue: &service.CatalogueReport{Created: slices.Clone(c.created)}}, nil
	}
	g := c.groups[name]
	g.state, g.number = string(b), uint64(len(b))
	return service.SnapshotReport{Number: g.number}, nil
}

func (c *cluster) Restore(_ context.Context, name string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	o.OnlyEmpty = o.OnlyEmpty && name != service.SystemGroup // there it is about the groups that are created
	if c.onRestore != nil && o.OnlyEmpty {
		c.onRestore(name)
	}
	c.mu.Lock()
	g := *c.groups[name]
	c.mu.Unlock()
	switch {
	case g.Machine == oldMachine && !o.AnyVersion:
		return service.SnapshotReport{}, engine.ErrUnsupported.Because("restore with --any-version")
	case g.number > 0 && o.OnlyEmpty:
		return service.SnapshotReport{}, engine.ErrConflict
	}
	return c.load(name, r)
}

// oldMachine is older than the version that wrote any backup.
const oldMachine = "plugin:old"

func (c *cluster) Upgrade(_ context.Context, name, machine string, _ service.UpgradeOptions) (service.UpgradeReport, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if machine != "builtin:kv" && c.programs[machine] == nil {
		return service.UpgradeReport{}, engine.ErrInvalid.Because("machine %q is not here", machine)
	}
	c.groups[name].Machine = machine
	return service.UpgradeReport{Machine: machine}, nil
}

func (c *cluster) SetQuota(_ context.Context, name string, bytes int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.groups[name].Quota = bytes
	return nil
}

func (c *cluster) SetLimits(_ context.Context, name string, change service.Limits) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.groups[name].Limits = c.groups[name].Limits.With(change)
	return nil
}

func mustSave(t *testing.T, c Cluster, w io.Writer, o SaveOptions) *Summary {
	t.Helper()
	o.TempDir = t.TempDir()
	sum, err := Save(t.Context(), c, w, o)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}
