package storage

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/storage/internal/optional"
)

const (
	noCopyFlag = 0x00800000 // FS_NOCOW_FL, which chattr calls C; new files inherit it from their directory
	zfsMagic   = 0x2fc12fc1
)

// AvoidCopies implements optional.CopyAvoider. If it fails, warnOfCopies says so.
func (osFS) AvoidCopies(dir string) {
	f, err := os.Open(dir)
	if err != nil {
		return
	}
	defer f.Close()
	if magic, flags := describeFile(f); magic == unix.BTRFS_SUPER_MAGIC {
		_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|noCopyFlag))
	}
}

// Overwrites implements optional.CopyAvoider.
func (osFS) Overwrites(name string) optional.Overwriting {
	f, err := os.Open(name)
	if err != nil {
		return optional.InPlace
	}
	defer f.Close()
	return overwritingOf(describeFile(f))
}

// describeFile returns the type of a file's file system, and on btrfs the file's flags. What is unknown is 0.
func describeFile(f *os.File) (magic, flags uint32) {
	var s unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &s) != nil {
		return 0, 0
	}
	if magic = uint32(s.Type); magic == unix.BTRFS_SUPER_MAGIC {
		flags, _ = unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	}
	return magic, flags
}

func overwritingOf(magic, flags uint32) optional.Overwriting {
	switch magic {
	case unix.BTRFS_SUPER_MAGIC:
		if flags&noCopyFlag == 0 {
			return optional.CopiesTheFile
		}
	case zfsMagic, unix.BCACHEFS_SUPER_MAGIC, unix.NILFS_SUPER_MAGIC:
		return optional.CopiesAlways
	}
	return optional.InPlace
}
