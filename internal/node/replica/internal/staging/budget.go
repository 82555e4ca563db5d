package staging

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A Kind says what a temporary file is for, and so how much of the disk it may take.
type Kind uint8

// The kinds of temporary files.
const (
	Backup    Kind = iota // also the state for another replica
	Export                // which, unlike a backup, can wait until a shortage is over
	KeptState             // from before an upgrade
	Restore               // a client's backup, on the leader
	Accepted              // a state that the group has accepted, or that this replica is rebuilt from
	Borrowed              // a follower's state, which spares its leader a capture
	Shown                 // a state that somebody looks at, which makes way for every later download
	Spooled               // entries for the continuous backup, which do so too
)

// isDownload reports whether the file is only there to be sent. Its reader decides how long that takes.
func (k Kind) isDownload() bool { return k == Backup || k == Export || k.makesWay() }

// makesWay reports whether the file gives its room to every later download, and takes it only from its own kind.
func (k Kind) makesWay() bool { return k == Shown || k == Spooled }

// bytesMax returns how large a file may be. The disk is as it would be without that file and without downloads.
// For a download, "older" is the size of those that began before it.
func (k Kind) bytesMax(disk service.Room, older int64) int64 {
	all := disk.Free - min(disk.Free/2, disk.Reserve/2, 128<<20) // the logs grow between two looks
	switch {
	case older > 0:
		return (disk.Left() - older) / 2 // so that something is left for the next
	case k == Backup, k == Accepted:
		return all
	case k == Restore: // it stays on the disk, but a small one may be the way out of a shortage
		return min(all, max(disk.Left(), disk.Reserve/4))
	}
	return disk.Left()
}

const (
	// lookEvery is how often the disk is measured while there are downloads.
	lookEvery = 50 * time.Millisecond
	// A download is slow if its reader takes fewer bytes a second, not counting the first seconds.
	slowBytesPerSec = 1 << 20
	slowAfter       = 10 * time.Second
)

// A Budget shares a node's disk among the temporary files of all its replicas: backups and exports that
// are being sent (downloads), states that are kept at an upgrade, and staged restores.
//
// Downloads only borrow their room, as a cache does. The node counts it as free, so they never make it
// short, and the budget removes them when the room is needed. Their readers then get an error.
//
// Nothing is limited by a nil budget, or on a disk whose size is unknown.
type Budget struct {
	disk     func() service.Room
	borrowed atomic.Int64 // by the downloads that are still on the disk

	mu        sync.Mutex // never held during a call to the disk
	downloads []*File    // by the time of their first byte
	looking   bool       // the method "look" will run again
}

// NewBudget returns the budget for all replicas of a node. The function
// measures the disk anew, with the borrowed bytes as free. It is called for every write.
func NewBudget(disk func() service.Room) *Budget { return &Budget{disk: disk} }

// Borrowed returns the bytes that count as free although downloads have them. Call it before the disk is
// measured: otherwise a download that ends in between would be missing in both.
func (b *Budget) Borrowed() int64 {
	if b == nil {
		return 0
	}
	return b.borrowed.Load()
}

// Disk measures the disk now. The zero value means that its size is unknown.
func (b *Budget) Disk() service.Room {
	if b == nil {
		return service.Room{}
	}
	return b.disk()
}

// grow makes room for n more bytes of a file, or says why there is none.
func (b *Budget) grow(f *File, n int64) error {
	if b == nil {
		return nil
	}
	disk := b.disk()
	if disk.Size == 0 {
		return nil
	}
	b.mu.Lock()
	var err error
	var losers []*File
	if f.kind.isDownload() {
		losers, err = b.growDownload(f, n, disk)
	} else if err = f.kind.check(f.size+n, freeing(disk, f.size), 0); err == nil {
		f.size += n
		losers = b.takeExcess(freeing(disk, -n))
	}
	b.mu.Unlock()
	evict(losers)
	return err
}

// freeing returns the disk with so many more free bytes.
func freeing(disk service.Room, bytes int64) service.Room {
	disk.Free += bytes
	return disk
}

// check returns an error if a file of that size is too large.
func (k Kind) check(size int64, disk service.Room, older int64) error {
	switch {
	case size <= k.bytesMax(disk, older):
		return nil
	case size <= k.bytesMax(disk, 0):
		return errTooManyDownloads
	}
	return errNoTempRoom
}

var (
	errTooManyDownloads = engine.ErrBusy.Because("other backups and exports that are being downloaded take the room on the replica's disk: retry when they have ended")
	errDownloadIsSlow   = engine.ErrBusy.Because("this download was slow, and another needed its room on the replica's disk: retry, from nearer to the node if you can")
	errNoTempRoom       = engine.ErrNoRoom.Because("the replica's node would be short of disk with the temporary file that this needs: free some, or see 'diarchy group transfer'")
)

// evict removes the downloads that the budget has taken out of its list. Their field "lost" no longer changes.
func evict(losers []*File) {
	for _, f := range losers {
		f.end(f.lost)
	}
}

// growDownload lets slow downloads make way, the oldest first. So readers cannot keep the room from others.
func (b *Budget) growDownload(f *File, n int64, disk service.Room) (losers []*File, err error) {
	if f.lost != nil {
		return nil, f.lost
	}
	if !slices.Contains(b.downloads, f) {
		b.downloads = append(b.downloads, f)
	}
	for {
		before := b.downloads[:slices.Index(b.downloads, f)]
		older := int64(0)
		for _, d := range before {
			older += d.size
		}
		if err = f.kind.check(f.size+n, disk, older); err == nil {
			break
		}
		slow := slices.IndexFunc(before, (*File).isSlow)
		if err != errTooManyDownloads || slow < 0 || f.kind.makesWay() && before[slow].kind != f.kind {
			return losers, err
		}
		losers, before[slow].lost = append(losers, before[slow]), errDownloadIsSlow
		b.downloads = slices.Delete(b.downloads, slow, slow+1)
	}
	f.size += n
	b.borrowed.Add(n)
	if !b.looking {
		b.looking = true
		time.AfterFunc(lookEvery, b.look)
	}
	return append(losers, b.takeExcess(disk)...), nil
}

// takeExcess takes the downloads out that no longer fit.
func (b *Budget) takeExcess(disk service.Room) (losers []*File) {
	older := int64(0)
	b.downloads = slices.DeleteFunc(b.downloads, func(f *File) bool {
		err := f.kind.check(f.size, disk, older)
		if err != nil {
			losers, f.lost = append(losers, f), err
		} else {
			older += f.size
		}
		return err != nil
	})
	return losers
}

// GiveWay removes the downloads that will not fit once the groups have taken so many more bytes. It is for
// a file that takes its room at once.
func (b *Budget) GiveWay(bytes int64) {
	if b.Borrowed() == 0 {
		return
	}
	if disk := b.disk(); disk.Size != 0 {
		b.mu.Lock()
		losers := b.takeExcess(freeing(disk, -bytes))
		b.mu.Unlock()
		evict(losers)
	}
}

// look gives the room of downloads to the groups, which take it without asking.
func (b *Budget) look() {
	b.mu.Lock()
	b.looking = len(b.downloads) > 0
	again := b.looking
	b.mu.Unlock()
	if !again {
		return
	}
	b.GiveWay(0)
	time.AfterFunc(lookEvery, b.look)
}

// release forgets a file that has left the disk.
func (b *Budget) release(f *File) {
	if b == nil || !f.kind.isDownload() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.downloads = slices.DeleteFunc(b.downloads, func(d *File) bool { return d == f })
	b.borrowed.Add(-f.size)
}
