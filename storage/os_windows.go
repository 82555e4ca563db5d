package storage

import (
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// errsFull are the errors of a full disk.
var errsFull = []error{windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED, syscall.ENOSPC, syscall.EDQUOT}

// openFile is os.OpenFile with FILE_SHARE_DELETE. The journal renames and removes open
// files, which Windows would refuse without this flag.
func openFile(name string, flag int) (*os.File, error) {
	path, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	access := uint32(windows.GENERIC_READ)
	switch {
	case flag&os.O_RDWR != 0:
		access |= windows.GENERIC_WRITE
	case flag&os.O_WRONLY != 0:
		access = windows.GENERIC_WRITE
	}
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	h, err := windows.CreateFile(path, access, share, nil, disposition(flag), windows.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(h), name), nil
}

// disposition says what CreateFile does with a file that exists, and with one that does not.
func disposition(flag int) uint32 {
	switch {
	case flag&os.O_CREATE == 0 && flag&os.O_TRUNC != 0:
		return windows.TRUNCATE_EXISTING
	case flag&os.O_CREATE == 0:
		return windows.OPEN_EXISTING
	case flag&os.O_EXCL != 0:
		return windows.CREATE_NEW
	case flag&os.O_TRUNC != 0:
		return windows.CREATE_ALWAYS
	}
	return windows.OPEN_ALWAYS
}
