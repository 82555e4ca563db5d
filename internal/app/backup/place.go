package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
)

// OpenStore returns the store at a location: a directory or s3://BUCKET/PREFIX.
func OpenStore(location string, o S3Options) (Store, error) {
	if IsS3(location) {
		return OpenS3(location, o)
	}
	return Dir(location), nil
}

// OpenFile opens a backup at a location. For a directory, or a prefix in S3, it opens the newest
// complete backup there of the given cluster: see newestToRestore. For "" it refuses a place with backups of several clusters.
// It also returns the backup's location.
func OpenFile(ctx context.Context, location string, o S3Options, cluster string) (io.ReadSeekCloser, string, error) {
	if IsS3(location) {
		if _, ok := parseName(path.Base(location)); ok {
			return openObject(ctx, location, o)
		}
	} else if info, err := os.Stat(location); err != nil || !info.IsDir() {
		f, err := os.Open(location)
		return f, location, err
	}
	s, err := OpenStore(location, o)
	if err != nil {
		return nil, "", err
	}
	files, err := s.List(ctx)
	if err != nil {
		return nil, "", err
	}
	if len(files) == 0 && IsS3(location) && !strings.HasSuffix(location, "/") { // it may be an object whose name the user has chosen
		if r, at, err := openObject(ctx, location, o); err == nil {
			return r, at, nil
		}
	}
	f, ok := newestToRestore(OfCluster(files, cluster))
	if !ok && cluster != "" {
		return nil, "", fmt.Errorf("%s has no complete backup of the cluster %q: 'diarchy backup list' shows what is there", location, cluster)
	} else if !ok {
		return nil, "", fmt.Errorf("%s has no complete backup with a name like diarchy-TIME-CLUSTER.backup: name a file; 'diarchy backup list' shows what is there", location)
	}
	if cluster == "" && slices.ContainsFunc(files, func(other File) bool { return other.Complete && other.Cluster != f.Cluster }) {
		return nil, "", fmt.Errorf("%s has backups of several clusters: choose one of the files that 'diarchy backup list' shows", location)
	}
	r, err := s.Open(ctx, f.Name)
	return r, s.Location(f.Name), err
}

// newestToRestore is Newest, but prefers a backup with data. An Empty one was taken only so that the others expire, and
// would otherwise hide them from whoever has destroyed the last group by mistake.
func newestToRestore(files []File) (File, bool) {
	if f, ok := Newest(slices.DeleteFunc(slices.Clone(files), func(f File) bool { return f.Load == Empty })); ok {
		return f, true
	}
	return Newest(files)
}

// OfCluster returns the files of a cluster, which is named as in File.Cluster. For "" it returns all.
func OfCluster(files []File, cluster string) []File {
	return slices.DeleteFunc(slices.Clone(files), func(f File) bool { return cluster != "" && tagOf(f.Cluster) != tagOf(cluster) })
}

// openObject opens s3://BUCKET/PREFIX/NAME.
func openObject(ctx context.Context, location string, o S3Options) (io.ReadSeekCloser, string, error) {
	place, name := path.Split(location)
	s, err := OpenS3(place, o)
	if err != nil {
		return nil, "", err
	}
	r, err := s.Open(ctx, name)
	return r, s.Location(name), err
}
