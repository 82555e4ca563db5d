// Package memstore is the place of a continuous backup in memory, for tests that run in a bubble.
package memstore

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// delay is how long each request takes.
const delay = 5 * time.Millisecond

// Store is an archive.Store.
type Store struct {
	*content
	reaches func() bool
}

type content struct {
	away    atomic.Int32
	refused atomic.Pointer[string]
	mu      sync.Mutex
	objects map[string][]byte
}

// New returns an empty store.
func New() Store { return Store{&content{objects: map[string][]byte{}}, func() bool { return true }} }

// While returns the same store for a client that reaches it only while a function returns true.
func (s Store) While(reaches func() bool) Store { return Store{s.content, reaches} }

// Leave makes all requests fail until the result is called. A commit that is under way still takes effect.
func (s Store) Leave() (comeBack func()) {
	s.away.Add(1)
	return sync.OnceFunc(func() { s.away.Add(-1) })
}

// Refuse makes commits fail for the keys that have a text in them, until the result is called.
func (s Store) Refuse(with string) (allow func()) {
	s.refused.Store(&with)
	return func() { s.refused.Store(nil) }
}

// Keys returns those that have a text in them, sorted.
func (s Store) Keys(with string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.objects)), func(key string) bool { return !strings.Contains(key, with) })
}

// Swap replaces an object, and returns what it was. nil is none.
func (s Store) Swap(key string, object []byte) (before []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if before, s.objects[key] = s.objects[key], object; object == nil {
		delete(s.objects, key)
	}
	return before
}

func (s Store) travel(ctx context.Context) error {
	if !notify.Sleep(ctx, delay) {
		return ctx.Err()
	} else if s.away.Load() > 0 || !s.reaches() {
		return errors.New("the store is away")
	}
	return nil
}

// List implements archive.Store.
func (s Store) List(ctx context.Context, folder, after string) iter.Seq2[archive.Object, error] {
	return func(yield func(archive.Object, error) bool) {
		if err := s.travel(ctx); err != nil {
			yield(archive.Object{}, err)
			return
		}
		sizes := map[string]int64{}
		s.mu.Lock()
		for key, object := range s.objects {
			if rest, inside := strings.CutPrefix(key, folder); inside {
				sizes[strings.SplitAfter(rest, "/")[0]] = int64(len(object))
			}
		}
		s.mu.Unlock()
		for _, name := range slices.Sorted(maps.Keys(sizes)) {
			if name > after && !yield(archive.Object{Name: name, Size: sizes[name]}, nil) {
				return
			}
		}
	}
}

// Create implements archive.Store.
func (s Store) Create(context.Context, bool) (archive.Draft, error) { return &draft{store: s}, nil }

type draft struct {
	bytes.Buffer
	store Store
}

func (d *draft) Commit(ctx context.Context, key string) (int64, error) {
	if err := d.store.travel(ctx); err != nil {
		return 0, err
	}
	if with := d.store.refused.Load(); with != nil && strings.Contains(key, *with) {
		return 0, errors.New("the store refuses this object")
	}
	d.store.Swap(key, append([]byte{}, d.Bytes()...))
	return int64(d.Len()), d.store.travel(ctx)
}

func (*draft) Discard() {}

// Open implements archive.Store.
func (s Store) Open(ctx context.Context, key string) (io.ReadCloser, error) {
	if err := s.travel(ctx); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects[key] == nil {
		return nil, fs.ErrNotExist
	}
	return io.NopCloser(bytes.NewReader(s.objects[key])), nil
}

// Remove implements archive.Store.
func (s Store) Remove(ctx context.Context, key string) error {
	err := s.travel(ctx)
	if err == nil {
		s.Swap(key, nil)
	}
	return err
}
