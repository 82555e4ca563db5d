package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"filippo.io/age"
	"github.com/minio/minio-go/v7"

	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/base/files/durable"
)

// Objects makes a Store the place of a continuous backup. It encrypts for the recipients, and decrypts with the keys.
type Objects struct {
	Store      Store
	Recipients []age.Recipient
	Keys       []age.Identity

	pinned fs.FileInfo
}

var _ archive.Store = Objects{}

// Pin returns objects that can be listed and created only while their path leads to the directory that it leads to now.
// A drive that is unmounted leaves an empty directory behind, and what is written there would be lost.
func (o Objects) Pin() (_ Objects, err error) {
	if d, ok := o.Store.(Dir); ok {
		o.pinned, err = os.Stat(string(d))
	}
	return o, err
}

func (o Objects) checkPin() error {
	if o.pinned == nil {
		return nil
	}
	now, err := o.Pin()
	if err == nil && !os.SameFile(o.pinned, now.pinned) {
		err = fmt.Errorf("%s: %w", o.Store.Location(""), archive.ErrReplaced)
	}
	return err
}

// listPage is how many names S3 sends for one request.
const listPage = 1000

// List implements archive.Store.
func (o Objects) List(ctx context.Context, folder, after string) iter.Seq2[archive.Object, error] {
	return func(yield func(archive.Object, error) bool) {
		for more := true; more; {
			page, err := watch(ctx, "list "+o.Store.Location(folder), func(ctx context.Context) ([]archive.Object, error) {
				page, err := o.Store.Folder(ctx, folder, after)
				return page, cmp.Or(err, o.checkPin())
			})
			if err != nil {
				yield(archive.Object{}, err)
				return
			}
			for _, object := range page {
				if !yield(object, nil) {
					return
				}
			}
			if more = len(page) >= listPage; more {
				after = page[len(page)-1].Name
			}
		}
	}
}

// Create implements archive.Store.
func (o Objects) Create(_ context.Context, secret bool) (archive.Draft, error) {
	file, err := os.CreateTemp(o.Store.TempDir(), "diarchy-*"+partialExt)
	if err != nil {
		return nil, err
	}
	d := &draft{store: o.Store, file: file}
	if !secret {
		o.Recipients = nil
	}
	if err = o.checkPin(); err == nil { // from here on, Commit would not find the file in another directory
		d.WriteCloser, err = encrypt(&roomWriter{Writer: file, dir: o.Store.TempDir()}, o.Recipients)
	}
	if err != nil {
		d.Discard()
		return nil, err
	}
	return d, nil
}

type draft struct {
	io.WriteCloser
	store Store
	file  *os.File
}

func (d *draft) Commit(ctx context.Context, key string) (int64, error) {
	err := d.Close()
	if _, stays := d.store.(Dir); stays && err == nil {
		err = d.file.Sync()
	}
	info, unknown := d.file.Stat()
	if err = errors.Join(err, unknown, d.file.Close()); err != nil {
		return 0, err
	}
	return watch(ctx, "store "+d.store.Location(key), func(ctx context.Context) (int64, error) { return info.Size(), d.store.Put(ctx, d.file.Name(), key) })
}

func (d *draft) Discard() {
	_ = d.file.Close()           // Commit may have done both
	_ = os.Remove(d.file.Name()) // or else removeLeftovers does
}

// Open implements archive.Store.
func (o Objects) Open(ctx context.Context, key string) (io.ReadCloser, error) {
	stored, err := o.Store.Open(ctx, key)
	if err != nil {
		return nil, kindOf(err)
	}
	r := &object{Closer: stored, stored: source{r: stored}}
	if r.plain, err = decrypt(&r.stored, o.Keys); err != nil || r.hasFailed() {
		return nil, errors.Join(r.blame(err), r.Close())
	}
	return r, nil
}

// An object is read with the errors that archive.Store promises.
type object struct {
	io.Closer
	stored source
	plain  io.Reader
}

func (o *object) Read(b []byte) (n int, err error) {
	if n, err = o.plain.Read(b); err != nil && err != io.EOF {
		err = o.blame(err)
	}
	return n, err
}

func (o *object) hasFailed() bool { return o.stored.err != nil && o.stored.err != io.EOF }

// blame tells the store's failure from one to decrypt what it has sent.
func (o *object) blame(err error) error {
	switch {
	case o.hasFailed():
		return kindOf(o.stored.err)
	case errors.Is(err, ErrNoKey), errors.Is(err, ErrWrongKey):
		return kindError{err, archive.ErrLocked}
	}
	return kindError{err, archive.ErrDamaged}
}

// kindOf makes an error of S3 match the one that means the same for all stores.
func kindOf(err error) error {
	switch refusal, _ := errors.AsType[minio.ErrorResponse](err); refusal.Code {
	case minio.NoSuchKey:
		return kindError{err, fs.ErrNotExist}
	case "InvalidObjectState":
		return kindError{err, archive.ErrCold}
	}
	return err
}

// A kindError also matches its kind, which adds nothing to its text.
type kindError struct {
	error
	kind error
}

func (e kindError) Unwrap() []error { return []error{e.error, e.kind} }

// Remove implements archive.Store.
func (o Objects) Remove(ctx context.Context, key string) error {
	_, err := watch(ctx, "delete "+o.Store.Location(key), func(ctx context.Context) (struct{}, error) { return struct{}{}, o.Store.Remove(ctx, key) })
	return err
}

// dirPage is how many names Dir.Folder returns. It must read all names for that, and holds twice as many.
const dirPage = 16 * listPage

// Folder implements Store.
func (d Dir) Folder(_ context.Context, folder, after string) ([]archive.Object, error) {
	f, err := os.Open(d.Location(folder))
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(string(d)) // a drive that is not mounted is not empty
		return nil, err
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	var page []archive.Object
	for err == nil {
		var entries []fs.DirEntry
		entries, err = f.ReadDir(dirPage)
		for _, e := range entries {
			o := archive.Object{Name: e.Name()}
			if e.IsDir() {
				o.Name += "/"
			}
			if o.Name > after {
				page = append(page, o)
			}
		}
		slices.SortFunc(page, func(a, b archive.Object) int { return strings.Compare(a.Name, b.Name) })
		page = page[:min(len(page), dirPage)]
	}
	if err != io.EOF {
		return nil, err
	}
	for i, o := range page {
		if info, err := os.Stat(d.Location(folder + o.Name)); err == nil { // it may have been deleted since
			page[i].Size = info.Size()
		}
	}
	return page, nil
}

// makeFolders creates those of a name, durably.
func (d Dir) makeFolders(name string) error {
	folder := filepath.Dir(name)
	if _, err := os.Stat(d.Location(folder)); folder == "." || err == nil {
		return nil
	}
	if err := d.makeFolders(folder); err != nil {
		return err
	}
	if err := os.Mkdir(d.Location(folder), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.SyncDir(filepath.Dir(d.Location(folder)))
}

// sortedProof is how many names in a row must come in order before a server is trusted to sort. By chance, that
// happens once in 10^18 listings.
const sortedProof = 20

// Folder implements Store. Some servers list in an order of their own, and begin "after" a name in that order. So the
// folder is read whole, unless the server has shown that it sorts.
func (s *s3Store) Folder(ctx context.Context, folder, after string) (page []archive.Object, _ error) {
	o := minio.ListObjectsOptions{Prefix: s.prefix + folder}
	if after != "" && s.sorts() {
		o.StartAfter = o.Prefix + after
	}
	inOrder, last, hasFolders := 0, "", false
	for object := range s.client.ListObjectsIter(ctx, s.bucket, o) {
		if object.Err != nil {
			return nil, s.explain("list "+folder, object.Err)
		}
		name := strings.TrimPrefix(object.Key, o.Prefix)
		if name > after {
			page = append(page, archive.Object{Name: name, Size: object.Size})
		}
		if strings.HasSuffix(name, "/") {
			hasFolders = true
			continue
		}
		if name < last {
			s.seenUnsorted.Store(true)
		} else if inOrder++; inOrder == sortedProof {
			s.seenSorted.Store(true)
		}
		// The library yields a page's folders after its objects. So to stop at an object could miss folders that sort before it.
		if last = name; len(page) >= listPage && s.sorts() && !hasFolders {
			break
		}
	}
	if o.StartAfter != "" && !s.sorts() {
		return s.Folder(ctx, folder, after)
	}
	slices.SortFunc(page, func(a, b archive.Object) int { return strings.Compare(a.Name, b.Name) })
	return page, s.explain("list "+folder, ctx.Err())
}

func (s *s3Store) sorts() bool { return s.seenSorted.Load() && !s.seenUnsorted.Load() }
