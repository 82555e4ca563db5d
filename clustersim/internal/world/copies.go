package world

import (
	"math/rand/v2"
	"strings"

	"github.com/diarchy/diarchy/storage/memfs"
)

// A SavedDisk is the content of a disk that is not in a computer.
type SavedDisk struct {
	fs     *memfs.FS
	harmed bool
}

// SaveImage returns what a power cut would leave of the disk now. It counts as harmed, because it misses what follows.
func (d *Disk) SaveImage(r *rand.Rand) SavedDisk { return SavedDisk{d.FS().Crash(r), true} }

// Exchange puts another content on the disk, and returns the one that it had. No process may run.
func (d *Disk) Exchange(with SavedDisk) (had SavedDisk) {
	d.replace(func(fs *memfs.FS) *memfs.FS {
		had, d.harmed = SavedDisk{fs.HandOver(), d.harmed}, with.harmed
		return with.fs
	})
	return had
}

// Clone returns a new computer at another address, with the name of this one and an image of its disk. It
// knows all of World.Computers, but is not in that list.
func (c *Computer) Clone(image SavedDisk) *Computer {
	clone := &Computer{
		w: c.w, Name: c.Name, Host: strings.Replace(c.Host, "10.0.0.", "10.0.2.", 1), zone: c.zone, Clock: &Clock{}, joins: c.w.Computers,
	}
	clone.Disk = newDisk(c.w, "clone of "+c.Name)
	clone.Disk.Exchange(image)
	return clone
}
