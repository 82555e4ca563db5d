package conn

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ncruces/go-sqlite3"
	"github.com/ncruces/go-sqlite3/vfs"
)

const (
	// ValueBytesMax limits a text, a blob or a row, so that a line of a snapshot fits into memory.
	ValueBytesMax = 16 << 20
	// BusyWait is how long a connection waits for a lock. Others hold one only for moments.
	BusyWait = 5 * time.Second
	// TempPrefix begins the names of temporary files. They may be left after a crash.
	TempPrefix = "sqlite-temp-"
)

// A Dir is a machine's directory, and the connections that are open in it. It is safe for concurrent use.
type Dir struct {
	path atomic.Pointer[string]
	vfs  string // the name under which SQLite finds the directory's own file system

	mu   sync.Mutex
	open map[*Conn]bool // nil after Close
}

var dirs atomic.Uint64

// NewDir takes the absolute path of a directory that exists.
func NewDir(path string) *Dir {
	d := &Dir{vfs: fmt.Sprint("diarchy-", dirs.Add(1)), open: map[*Conn]bool{}}
	d.Move(path)
	vfs.Register(d.vfs, ownTemps{vfs.Find("os").(vfs.VFSFilename), d})
	return d
}

// Move sets another absolute path. Open connections keep their files.
func (d *Dir) Move(path string) { d.path.Store(&path) }

// Path returns the path of a file, or for "" that of the directory. An absolute name is that of another machine's file.
func (d *Dir) Path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(*d.path.Load(), name)
}

// URI is how SQLite is told of a file.
func (d *Dir) URI(name string) string {
	path := "/" + strings.TrimPrefix(filepath.ToSlash(d.Path(name)), "/")
	return (&url.URL{Scheme: "file", Path: path, RawQuery: "vfs=" + d.vfs}).String()
}

// Options describe a connection.
type Options struct {
	ReadOnly bool
	// CacheBytes is the size of the cache of pages; 0 means 2 MB.
	CacheBytes int
	// MemoryBytes limits all its memory; 0 means 256 MiB.
	MemoryBytes int64
}

// Open opens a file, and creates it unless it is only to be read.
func (d *Dir) Open(name string, o Options) (*Conn, error) {
	ctx, uri := context.Background(), d.URI(name)
	if o.MemoryBytes != 0 {
		ctx = sqlite3.WithMaxMemory(ctx, o.MemoryBytes)
	}
	if o.ReadOnly {
		uri += "&mode=ro"
	}
	c := &Conn{dir: d, statements: map[string]*sqlite3.Stmt{}}
	if !d.remember(c) {
		return nil, ErrClosed
	}
	err := c.Do(func(*sqlite3.Conn) (err error) {
		if c.raw, err = sqlite3.OpenContext(ctx, uri); err != nil {
			return err
		}
		if err := growStack(c.raw); err != nil {
			return err
		}
		c.raw.SetInterrupt(interruption{ctx, &c.closed})
		return configure(c.raw, max(o.CacheBytes, 2<<20))
	})
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func configure(raw *sqlite3.Conn, cacheBytes int) error {
	raw.Limit(sqlite3.LIMIT_LENGTH, ValueBytesMax)
	// These are lower than SQLite's own, and keep its recursion well within the stack (stack.go). They decide
	// results, so they must not change.
	raw.Limit(sqlite3.LIMIT_LIKE_PATTERN_LENGTH, 1000)
	raw.Limit(sqlite3.LIMIT_EXPR_DEPTH, 200)
	raw.Limit(sqlite3.LIMIT_COMPOUND_SELECT, 100)
	// Otherwise the last connection would copy the whole WAL, also of a file that is being deleted.
	if _, err := raw.Config(sqlite3.DBCONFIG_NO_CKPT_ON_CLOSE, true); err != nil {
		return err
	}
	// On macOS, a plain fsync leaves the data in the drive's cache. Other systems ignore this.
	if err := raw.Exec("pragma fullfsync = on"); err != nil {
		return err
	}
	return raw.Exec(fmt.Sprintf("pragma busy_timeout = %d; pragma cache_size = -%d; pragma trusted_schema = on", BusyWait.Milliseconds(), cacheBytes>>10))
}

func (d *Dir) remember(c *Conn) (ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open != nil {
		d.open[c] = true
	}
	return d.open != nil
}

func (d *Dir) forget(c *Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.open, c)
}

// Close closes all connections, and lets no more be opened.
func (d *Dir) Close() {
	d.mu.Lock()
	open := slices.Collect(maps.Keys(d.open))
	d.open = nil
	d.mu.Unlock()
	for _, c := range open {
		c.Close()
	}
	vfs.Unregister(d.vfs)
}

// ownTemps is the system's file system, but with temporary files in the machine's directory. A large sort must
// not fill /tmp, which may be memory.
type ownTemps struct {
	vfs.VFSFilename
	dir *Dir
}

func (o ownTemps) OpenFilename(name *vfs.Filename, flags vfs.OpenFlag) (vfs.File, vfs.OpenFlag, error) {
	if name != nil {
		return o.VFSFilename.OpenFilename(name, flags)
	}
	f, err := os.CreateTemp(o.dir.Path(""), TempPrefix)
	if err != nil {
		return nil, flags, err
	}
	return tempFile{f}, flags, nil
}

// A tempFile belongs to one connection and outlives nothing, so it needs neither locks nor syncs.
type tempFile struct{ *os.File }

func (f tempFile) Close() error {
	defer os.Remove(f.Name())
	return f.File.Close()
}

func (f tempFile) Size() (int64, error)                          { return f.Seek(0, io.SeekEnd) }
func (tempFile) Sync(vfs.SyncFlag) error                         { return nil }
func (tempFile) Lock(vfs.LockLevel) error                        { return nil }
func (tempFile) Unlock(vfs.LockLevel) error                      { return nil }
func (tempFile) CheckReservedLock() (bool, error)                { return false, nil }
func (tempFile) SectorSize() int                                 { return 4096 }
func (tempFile) DeviceCharacteristics() vfs.DeviceCharacteristic { return 0 }
