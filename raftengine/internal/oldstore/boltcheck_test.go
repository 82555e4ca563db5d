package oldstore

import (
	"bytes"
	"cmp"
	"errors"
	"hash/fnv"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// If checkBolt accepts a file, bbolt can read it without crashing the process.
func FuzzBoltFile(f *testing.F) {
	small := filepath.Join(f.TempDir(), "small")
	b, err := openBolt(small, false)
	if err != nil {
		f.Fatal(err)
	}
	for _, err := range []error{b.StoreLogs(entries(1, 1, 3)), b.SetUint64([]byte("CurrentTerm"), 4), b.Close()} {
		if err != nil {
			f.Fatal(err)
		}
	}
	whole, err := os.ReadFile(small)
	if err != nil {
		f.Fatal(err)
	}
	page := os.Getpagesize()
	f.Add(uint32(0), uint32(0), byte(0), uint16(0))
	for at := range len(whole) / page { // damages the header and first elements of each kind of page
		for _, off := range []int{8, 10, 12, 17, 21, 25, 29} {
			f.Add(uint32(at*page+off), uint32(0), byte(1), uint16(0))
		}
	}
	path := filepath.Join(f.TempDir(), "damaged")
	f.Fuzz(func(t *testing.T, at, also uint32, flip byte, cut uint16) {
		b := bytes.Clone(whole)
		b[int(at)%len(b)] ^= flip
		b[int(also)%len(b)] ^= flip
		if err := os.WriteFile(path, b[:len(b)-min(len(b), int(cut))], 0o600); err != nil {
			t.Fatal(err)
		}
		if checkBolt(path) != nil {
			return
		}
		var store logstore.Backend
		if logstore.CatchPanic(func() (err error) { store, err = openBolt(path, false); return err }) != nil {
			return
		}
		defer func() { _ = logstore.CatchPanic(store.Close) }()
		_ = logstore.CatchPanic(func() error {
			var l raft.Log
			for i := range uint64(5) {
				_ = store.GetLog(i, &l)
			}
			_, err := store.GetUint64([]byte("CurrentTerm"))
			return err
		})
	})
}

// boltImage describes a bbolt file.
type boltImage struct {
	metas [2]boltMeta
	pages map[uint64]*boltPage
}

type boltPage struct {
	flags    uint16
	more     uint32
	elements []boltItem
}

type boltItem struct {
	key    string
	child  uint64 // in a branch page
	value  []byte
	bucket bool
}

func bucketAt(root uint64) []byte { return native.AppendUint64(native.AppendUint64(nil, root), 0) }

// newBoltImage returns an intact file. Its first meta page is in force; the second points to no page.
func newBoltImage(page int) *boltImage {
	return &boltImage{
		metas: [2]boltMeta{{page: uint64(page), root: 3, freelist: 2, end: 8, tx: 1}, {page: uint64(page), root: 99, freelist: 2, end: 8}},
		pages: map[uint64]*boltPage{
			2: {flags: boltFreelist},
			3: {flags: boltLeaf, elements: []boltItem{{key: "inline", value: bucketAt(0), bucket: true}, {key: "logs", value: bucketAt(4), bucket: true}}},
			4: {flags: boltBranch, elements: []boltItem{{key: "b", child: 5}, {key: "m", child: 6}}},
			5: {flags: boltLeaf, elements: []boltItem{{key: "b"}, {key: "c"}}},
			6: {flags: boltLeaf, more: 1, elements: []boltItem{{key: "m", value: make([]byte, 2*page-boltPageHead-boltElement-1)}}}, // fills both pages
		},
	}
}

// deepen moves the leaf in page 5 down to the given depth.
func (f *boltImage) deepen(depth int) {
	for at, d := uint64(5), 2; d < depth; d++ {
		next := f.metas[0].end
		f.pages[next], f.pages[at] = f.pages[at], &boltPage{flags: boltBranch, elements: []boltItem{{key: "b", child: next}}}
		at, f.metas[0].end = next, next+1
	}
}

func (f *boltImage) encode() []byte {
	size := f.metas[0].page
	file := make([]byte, f.metas[0].end*size)
	for i, m := range f.metas {
		b := file[uint64(i)*size+boltPageHead:]
		for at, v := range map[int]uint32{0: boltMagic, 4: boltVersion, 8: uint32(m.page)} {
			native.PutUint32(b[at:], v)
		}
		for at, v := range map[int]uint64{16: m.root, 32: m.freelist, 40: m.end, 48: m.tx} {
			native.PutUint64(b[at:], v)
		}
		sumMeta(b)
	}
	for id, p := range f.pages {
		b := native.AppendUint64(file[id*size:][:0], id)
		b = native.AppendUint32(native.AppendUint16(native.AppendUint16(b, p.flags), uint16(len(p.elements))), p.more)
		var data []byte
		for i, e := range p.elements {
			pos, key := uint32((len(p.elements)-i)*boltElement+len(data)), uint32(len(e.key))
			data = append(append(data, e.key...), e.value...)
			if p.flags == boltBranch {
				b = native.AppendUint64(native.AppendUint32(native.AppendUint32(b, pos), key), e.child)
				continue
			}
			for _, v := range []uint32{map[bool]uint32{true: boltBucket}[e.bucket], pos, key, uint32(len(e.value))} {
				b = native.AppendUint32(b, v)
			}
		}
		copy(b[len(b):cap(b)], data)
	}
	return file
}

func sumMeta(b []byte) {
	sum := fnv.New64a()
	_, _ = sum.Write(b[:56])
	native.PutUint64(b[56:], sum.Sum64())
}

func TestBoltFileIsChecked(t *testing.T) {
	page := os.Getpagesize()
	// bothMetas flips a bit in both meta pages.
	bothMetas := func(at int, resum bool) func([]byte) []byte {
		return func(b []byte) []byte {
			for _, meta := range [][]byte{b[boltPageHead:], b[page+boltPageHead:]} {
				if meta[at] ^= 1; resum {
					sumMeta(meta)
				}
			}
			return b
		}
	}
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 1; return b } }
	key := func(id uint64, i int, key string) func(*boltImage) {
		return func(f *boltImage) { f.pages[id].elements[i].key = key }
	}
	child := func(id uint64) func(*boltImage) { return func(f *boltImage) { f.pages[4].elements[1].child = id } }
	for name, c := range map[string]struct {
		page   int
		change func(*boltImage)
		harm   func([]byte) []byte
		want   string // a part of the error; empty if the file is intact
	}{
		"intact":                  {},
		"the smallest pages":      {page: 512},
		"no free list":            {change: func(f *boltImage) { f.metas[0].freelist = boltNoFreelist }},
		"an empty leaf":           {change: func(f *boltImage) { f.pages[5].elements = nil }},
		"the deepest tree":        {change: func(f *boltImage) { f.deepen(boltDepthMax) }},
		"metas of the same age":   {change: func(f *boltImage) { f.metas[1].tx = 1 }},
		"a torn second meta":      {change: func(f *boltImage) { f.metas[1].tx = 2 }, harm: flip(page + boltPageHead + 56)},
		"a torn first meta":       {change: func(f *boltImage) { f.metas[1].root = 3 }, harm: flip(boltPageHead + 56)},
		"a newer second meta":     {change: func(f *boltImage) { f.metas[1].tx = 2 }, want: "page 99, which is out of range"},
		"another magic number":    {harm: bothMetas(0, true), want: "meta pages"},
		"another version":         {harm: bothMetas(4, true), want: "meta pages"},
		"two torn metas":          {harm: bothMetas(56, false), want: "meta pages"},
		"truncated":               {harm: func(b []byte) []byte { return b[:len(b)-1] }, want: "truncated"},
		"a leaf as the free list": {change: func(f *boltImage) { f.pages[2].flags = boltLeaf }, want: "free list"},
		"a meta as a child":       {change: child(1), want: "out of range"},
		"a child after the end":   {change: child(8), want: "out of range"},
		"a child of two parents":  {change: child(5), want: "used twice"},
		"a misplaced page":        {harm: flip(5 * page), want: "invalid header"},
		"a page beyond the end":   {change: func(f *boltImage) { f.pages[6].more = 2 }, want: "invalid header"},
		"a page of another type":  {change: func(f *boltImage) { f.pages[5].flags = boltFreelist }, want: "invalid type"},
		"an empty branch":         {change: func(f *boltImage) { f.pages[4].elements = nil }, want: "invalid type"},
		"a tree that is too deep": {change: func(f *boltImage) { f.deepen(boltDepthMax + 1) }, want: "invalid type"},
		"a value that overflows":  {change: key(6, 0, "mm"), want: "out of bounds"},
		"a repeated key":          {change: key(5, 1, "b"), want: "out of order"},
		"a key below its range":   {change: key(5, 0, "a"), want: "out of order"},
		"a key above its range":   {change: key(5, 1, "m"), want: "out of order"},
		"a short bucket":          {change: func(f *boltImage) { f.pages[3].elements[0].value = bucketAt(0)[1:] }, want: "too short"},
	} {
		f, path := newBoltImage(cmp.Or(c.page, page)), filepath.Join(t.TempDir(), BoltFile)
		if c.change != nil {
			c.change(f)
		}
		b := f.encode()
		if c.harm != nil {
			b = c.harm(b)
		}
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		err := checkBolt(path)
		if c.want == "" && err != nil || c.want != "" && !(errors.Is(err, logstore.ErrForgotten) && strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func TestUnreadableBoltPageIsAnError(t *testing.T) {
	const page = 512
	for _, readable := range []int{6*page + boltPageHead - 8, 7 * page} { // page 7 is the overflow of page 6
		c := boltFileCheck{f: bytes.NewReader(newBoltImage(page).encode()[:readable]), page: page, end: 8, seen: map[uint64]bool{}}
		if _, _, _, err := c.read(6); !errors.Is(err, io.EOF) {
			t.Errorf("with %d readable bytes: %v", readable, err)
		}
	}
}

// The operator must not be told to replace the replica.
func TestBoltFileThatDoesNotOpenIsNotDamaged(t *testing.T) {
	if err := checkBolt(filepath.Join(t.TempDir(), strings.Repeat("x", 1000))); err == nil || errors.Is(err, logstore.ErrForgotten) {
		t.Errorf("error %v", err)
	}
}
