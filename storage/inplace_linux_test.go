package storage

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

var (
	_ optional.CopyAvoider   = osFS{}
	_ optional.Reserver      = (*osFile)(nil)
	_ optional.CacheBypasser = (*osFile)(nil)
)

func TestWhichFileSystemsCopyOnWrite(t *testing.T) {
	for _, c := range []struct {
		magic, flags uint32
		want         optional.Overwriting
	}{
		{unix.EXT4_SUPER_MAGIC, 0, optional.InPlace},
		{unix.BTRFS_SUPER_MAGIC, 0, optional.CopiesTheFile},
		{unix.BTRFS_SUPER_MAGIC, noCopyFlag, optional.InPlace},
		{zfsMagic, 0, optional.CopiesAlways},
	} {
		if got := overwritingOf(c.magic, c.flags); got != c.want {
			t.Errorf("type %#x, flags %#x: %d, want %d", c.magic, c.flags, got, c.want)
		}
	}
}
