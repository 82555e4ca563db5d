package backup

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// The names of backups sort by time, and end with the cluster's id:
//
//	diarchy-20261220T030000Z-5d0c7a31-92be-4f60-8c15-e3a4b7d96f02.backup
//
// Below level.BackupIDs they end with the cluster's tag instead, because earlier
// releases know no other names:
//
//	diarchy-20261220T030000Z-1a2b3c4d.backup
//
// The tag is the start of the id of the system group. It follows from the cluster's id, but the id
// does not follow from the tag. So backups belong to the same cluster if their tags are equal.
const (
	namePrefix    = "diarchy-"
	timeForm      = "20060102T150405Z"
	completeExt   = ".backup"
	incompleteExt = ".incomplete"
	partialExt    = ".partial" // files of a running Save, and leftovers of a killed one
	tagChars      = 8
)

// File is a backup in a store. Complete is true if it has all groups of the cluster.
// Several clusters can use the same store. Cluster is the cluster's id, or its tag if no name in
// the store has the id.
type File struct {
	Name     string    `json:"name"`
	Taken    time.Time `json:"taken"`
	Cluster  string    `json:"cluster"`
	Size     int64     `json:"size"`
	Complete bool      `json:"complete"`
	Load     Load      `json:"load,omitempty"`
}

func (f File) named() File {
	ext := incompleteExt
	if f.Complete {
		ext = completeExt
	}
	f.Name = namePrefix + f.Taken.UTC().Format(timeForm) + "-" + f.Cluster + ext
	return f
}

// parseName returns false if a name is not in SaveTo's format.
func parseName(name string) (File, bool) {
	ext := filepath.Ext(name)
	when, cluster, _ := strings.Cut(strings.TrimSuffix(strings.TrimPrefix(name, namePrefix), ext), "-")
	taken, err := time.Parse(timeForm, when)
	f := File{Taken: taken, Cluster: cluster, Complete: ext == completeExt}.named()
	return f, err == nil && len(tagOf(cluster)) == tagChars && f.Name == name
}

// tagOf returns the tag for a cluster's id or tag.
func tagOf(cluster string) string {
	if id, err := engine.ParseUUID(cluster); err == nil {
		return catalogue.SystemGroupID(id).String()[:tagChars]
	}
	return cluster
}

// tagOfGroups returns the tag of the cluster that has these groups.
func tagOfGroups(groups []service.GroupInfo) string {
	for _, g := range groups {
		if g.System {
			return g.ID.String()[:tagChars]
		}
	}
	return "00000000"
}

// arrange sorts the backups of a store, oldest first. It replaces a tag by the cluster's id if
// another name has that id.
func arrange(files []File) {
	ids := map[string]string{}
	for _, f := range files {
		if tag := tagOf(f.Cluster); tag != f.Cluster {
			ids[tag] = f.Cluster
		}
	}
	for i, f := range files {
		files[i].Cluster = cmp.Or(ids[f.Cluster], f.Cluster)
	}
	slices.SortFunc(files, func(a, b File) int { return cmp.Or(a.Taken.Compare(b.Taken), cmp.Compare(a.Name, b.Name)) })
}

// readCatalogue reads an archive of the system group.
func readCatalogue(system io.Reader) (*catalogue.State, error) {
	_, state, err := replica.ReadBackup(system, catalogue.OpenedName, catalogue.SnapshotBytesMax)
	if err != nil {
		return nil, err
	}
	return catalogue.Decode(state)
}

// identify returns the cluster's id and feature level from an archive of the system group. If this
// release cannot read the archive, both are zero: the backup of a newer cluster is still good.
func identify(system io.Reader) (id engine.UUID, level int) {
	c, err := readCatalogue(system)
	if err != nil {
		return id, 0
	}
	return c.Cluster, c.FeatureLevel()
}

// A namer keeps the system group's archive while a cluster is saved, to name the backup.
type namer struct {
	Cluster
	system bytes.Buffer
}

func (n *namer) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	if group == service.SystemGroup {
		w = io.MultiWriter(w, &n.system)
	}
	return n.Cluster.Backup(ctx, group, w)
}

func (n *namer) file(s *Summary, size int64) File {
	f := File{Taken: s.Taken.Truncate(time.Second), Cluster: tagOfGroups(s.Contents.Groups), Size: size, Complete: s.Missing() == nil}
	if id, at := identify(&n.system); at >= level.BackupIDs {
		f.Cluster = id.String()
	}
	return f.named()
}
