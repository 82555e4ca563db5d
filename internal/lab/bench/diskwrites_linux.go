package bench

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// diskWrites returns how much a disk has written since the computer's start, in bytes and in
// requests. It is the disk that holds the directory dir.
func diskWrites(dir string) (bytes, requests float64, err error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return 0, 0, err
	}
	text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return 0, 0, err
	}
	var reads, merged, readSectors, readTicks, sectors, skip float64
	if _, err := fmt.Sscan(string(text), &reads, &merged, &readSectors, &readTicks, &requests, &skip, &sectors); err != nil {
		return 0, 0, err
	}
	return sectors * 512, requests, nil // a sector has 512 bytes here, whatever the disk uses
}
