package world

import (
	"math/rand/v2"
	"strings"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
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

// An Image has the disks of a whole cluster, all from one instant.
type Image struct {
	w         *World
	computers []*Computer
	disks     []SavedDisk
}

// SaveImage does not disturb the computers.
func (w *World) SaveImage(r *rand.Rand, of []*Computer) Image {
	image := Image{w: w, computers: of}
	for _, c := range of {
		image.disks = append(image.disks, c.Disk.SaveImage(r))
	}
	return image
}

// PutBack cuts the power of the computers, and starts them from the image, in the second past.
func (image Image) PutBack() {
	for i, c := range image.computers {
		defer c.Hold()()
		c.PowerCut()
		c.Disk.Exchange(image.disks[i])
		c.change(func() { c.past = ledger.SecondPast })
	}
}

// StartCopy starts clones of the computers, in the second past. They reach each other and the store, but no other node.
func (image Image) StartCopy() (clones []*Computer) {
	cut := memnet.Fault{Cut: true}
	for _, c := range image.w.Computers {
		cut.From = append(cut.From, c.Host)
	}
	for i, c := range image.computers {
		clones = append(clones, c.Clone(image.disks[i]))
		cut.To = append(cut.To, clones[i].Host)
	}
	image.w.Net.Inject(cut)
	for _, c := range clones {
		c.joins, c.past = clones, ledger.SecondPast
		c.Enable()
	}
	return clones
}
