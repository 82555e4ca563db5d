package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// IsScratch reports whether a group is one of the temporary ones that Verify creates.
func IsScratch(group string) bool { return strings.HasPrefix(group, catalogue.ScratchPrefix) }

// destroyWithin limits how long Verify tries to destroy a temporary group.
const destroyWithin = 30 * time.Second

// Verify checks a whole file. Then it restores each group into a temporary group with one
// replica, and compares the restored state with the state in the backup. It destroys the
// temporary groups even after an error. The backup of the group "system" is read, but not
// restored.
func Verify(ctx context.Context, c Cluster, file io.ReadSeeker, o RestoreOptions) ([]Outcome, error) {
	r := &restorer{Cluster: c, RestoreOptions: o}
	return r.run(ctx, file, r.verify)
}

func (r *restorer) verify(ctx context.Context, g service.GroupInfo, archive *os.File) Outcome {
	if _, err := archive.Seek(0, io.SeekStart); err != nil {
		return failed(g.Name, err)
	}
	_, want, err := replica.BackupChecksum(archive)
	have := want
	if err == nil && !g.System {
		have, err = r.try(ctx, g, archive)
	}
	out := Outcome{Name: g.Name, Result: Verified}
	switch {
	case err != nil:
		return failed(g.Name, err)
	case have != want:
		out.Why = "it was restored, but its state is not equal. That is normal if data has expired since the backup; " +
			"otherwise 'diarchy plugin verify' tells whether its state machine restores snapshots correctly"
	}
	return out
}

// try restores an archive into a temporary group, and returns the checksum of the group's
// state.
func (r *restorer) try(ctx context.Context, g service.GroupInfo, archive *os.File) (sum string, err error) {
	scratch := g.GroupSpec
	scratch.Name, scratch.Replicas = catalogue.ScratchPrefix+strings.ToLower(rand.Text()[:8]), 1
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), destroyWithin)
		defer cancel()
		if left := r.destroy(ctx, scratch.Name); left != nil {
			err = errors.Join(err, fmt.Errorf("the temporary group %s is left: %w; remove it with 'diarchy group destroy'", scratch.Name, left))
		}
	}()
	if _, err := r.ensure(ctx, g.Name, scratch); err != nil {
		return "", err
	}
	if _, err := r.lastCommand(ctx, scratch.Name); err != nil {
		return "", err
	}
	if _, err := r.load(ctx, scratch.Name, archive, false); err != nil {
		return "", err
	}
	out, in := io.Pipe()
	go func() {
		_, err := r.Backup(ctx, scratch.Name, in)
		in.CloseWithError(err)
	}()
	_, sum, err = replica.BackupChecksum(out)
	if err == nil {
		_, err = io.Copy(io.Discard, out)
	}
	if _ = out.Close(); err != nil {
		return "", fmt.Errorf("read the restored state: %w", err)
	}
	return sum, nil
}

// destroy removes a group if it exists. Call it even if creating the group has failed:
// the group may exist all the same.
func (r *restorer) destroy(ctx context.Context, name string) error {
	return r.retry(ctx, func() error {
		groups, err := r.Groups(ctx)
		for _, g := range groups {
			if g.Name == name {
				err = r.DestroyGroup(ctx, name, name)
			}
		}
		return err
	})
}
