package diskspace

import "golang.org/x/sys/windows"

// Of returns the size of the disk that dir is on, and how much of it this process may
// still use. Both are in bytes. ok is false if that is unknown.
func Of(dir string) (free, size uint64, ok bool) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil || windows.GetDiskFreeSpaceEx(name, &free, &size, nil) != nil {
		return 0, 0, false
	}
	return free, size, true
}
