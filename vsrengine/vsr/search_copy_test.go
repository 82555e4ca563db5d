package vsr_test

import (
	"encoding/binary"
	"reflect"
	"slices"
	"testing"
	"unsafe"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The search copies and hashes states by reflection, so a new field needs no change here.

// sharedTypes never change once they are built, so copies share them. The exceptions are the generator,
// which is seeded before each input, and the names, which only a trace fills.
var sharedTypes = []string{
	"[]uint8", "vsr.Membership", "*vsr.Membership", "*vsr.Log", "*vsr.Message", "*vsr.Record", "*vsr.Snapshot",
	"*rand.Rand", "vsr_test.names",
}

// scratchFields are empty in a copy, and are not hashed. They are buffers and counters that decide nothing.
var scratchFields = []string{"vsr.Replica.out", "vsr.Replica.taken", "vsr.Replica.arena", "vsr.Replica.notes"}

// constantFields are the same in all states of a search, and are not hashed.
var constantFields = []string{"vsr.Replica.cfg", "vsr.Replica.rng"}

// part is a run of plain bytes in a value, or a field that refers to other memory.
type part struct {
	kind    reflect.Kind // Invalid for plain bytes
	typ     reflect.Type
	offset  uintptr
	size    uintptr // of the bytes, or of an element
	elem    []part
	scratch bool
}

// partsToHash appends the parts of a type at an offset. Padding is left out.
func partsToHash(out []part, t reflect.Type, offset uintptr) []part {
	switch kind := t.Kind(); kind {
	case reflect.Struct:
		for f := range t.Fields() {
			if name := t.String() + "." + f.Name; !slices.Contains(scratchFields, name) && !slices.Contains(constantFields, name) {
				out = partsToHash(out, f.Type, offset+f.Offset)
			}
		}
	case reflect.Array:
		for i := range uintptr(t.Len()) {
			out = partsToHash(out, t.Elem(), offset+i*t.Elem().Size())
		}
	case reflect.Pointer, reflect.Slice:
		out = append(out, part{kind: kind, offset: offset, size: t.Elem().Size(), elem: partsToHash(nil, t.Elem(), 0)})
	case reflect.String:
		out = append(out, part{kind: kind, offset: offset})
	case reflect.Map, reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		panic("the search cannot hash a field of type " + t.String())
	default:
		if n := len(out) - 1; n >= 0 && out[n].kind == reflect.Invalid && out[n].offset+out[n].size == offset {
			out[n].size += t.Size()
		} else {
			out = append(out, part{offset: offset, size: t.Size()})
		}
	}
	return out
}

func appendParts(b []byte, value unsafe.Pointer, parts []part) []byte {
	for i := range parts {
		p := &parts[i]
		switch at := unsafe.Add(value, p.offset); p.kind {
		case reflect.Pointer:
			if to := *(*unsafe.Pointer)(at); to == nil {
				b = append(b, 0)
			} else {
				b = appendParts(append(b, 1), to, p.elem)
			}
		case reflect.Slice:
			first, n := sliceAt(at)
			b = binary.AppendUvarint(b, uint64(n))
			for j := range uintptr(n) {
				b = appendParts(b, unsafe.Add(first, j*p.size), p.elem)
			}
		case reflect.String:
			s := *(*string)(at)
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		default:
			b = append(b, unsafe.Slice((*byte)(at), p.size)...)
		}
	}
	return b
}

// sliceAt returns the first element and the length of a slice of any type.
func sliceAt(at unsafe.Pointer) (unsafe.Pointer, int) {
	s := *(*[]struct{})(at)
	return unsafe.Pointer(unsafe.SliceData(s)), len(s)
}

// hasherOf returns a function that hashes a value and all that it refers to. It is not safe for concurrent use.
func hasherOf[T any]() func(*T) uint64 {
	parts := partsToHash(nil, reflect.TypeFor[T](), 0)
	var b []byte
	return func(v *T) uint64 {
		b = appendParts(b[:0], unsafe.Pointer(v), parts)
		return xxhash.Sum64(b)
	}
}

// mixHash adds numbers to a hash. Their order matters.
func mixHash(h uint64, numbers ...uint64) uint64 {
	for _, x := range numbers {
		h = ((h + 1) ^ x) * 0x9e3779b97f4a7c15
		h = (h ^ h>>32) * 0xd6e8feb86659fd93
		h ^= h >> 29
	}
	return h
}

// partsToCopy appends the parts of a type that an assignment would share with the original.
func partsToCopy(out []part, t reflect.Type, offset uintptr) []part {
	if slices.Contains(sharedTypes, t.String()) {
		return out
	}
	switch kind := t.Kind(); kind {
	case reflect.Struct:
		for f := range t.Fields() {
			if slices.Contains(scratchFields, t.String()+"."+f.Name) {
				out = append(out, part{typ: f.Type, offset: offset + f.Offset, scratch: true})
			} else {
				out = partsToCopy(out, f.Type, offset+f.Offset)
			}
		}
	case reflect.Array:
		for i := range uintptr(t.Len()) {
			out = partsToCopy(out, t.Elem(), offset+i*t.Elem().Size())
		}
	case reflect.Pointer, reflect.Slice, reflect.Map:
		out = append(out, part{kind: kind, typ: t, offset: offset, size: t.Elem().Size(), elem: partsToCopy(nil, t.Elem(), 0)})
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		panic("the search cannot copy a field of type " + t.String())
	}
	return out
}

// unshare replaces what a value refers to by copies.
func unshare(value unsafe.Pointer, parts []part) {
	for i := range parts {
		p := &parts[i]
		switch v := reflect.NewAt(p.typ, unsafe.Add(value, p.offset)).Elem(); {
		case p.scratch:
			v.SetZero()
		case v.IsNil():
		case p.kind == reflect.Pointer:
			c := reflect.New(p.typ.Elem())
			c.Elem().Set(v.Elem())
			unshare(c.UnsafePointer(), p.elem)
			v.Set(c)
		case p.kind == reflect.Slice:
			c := reflect.MakeSlice(p.typ, v.Len(), v.Len())
			for j := range uintptr(reflect.Copy(c, v)) {
				unshare(unsafe.Add(c.UnsafePointer(), j*p.size), p.elem)
			}
			v.Set(c)
		case p.kind == reflect.Map:
			c, key, elem := reflect.MakeMapWithSize(p.typ, v.Len()), reflect.New(p.typ.Key()).Elem(), reflect.New(p.typ.Elem())
			for it := v.MapRange(); it.Next(); {
				key.SetIterKey(it)
				elem.Elem().SetIterValue(it)
				unshare(elem.UnsafePointer(), p.elem)
				c.SetMapIndex(key, elem.Elem())
			}
			v.Set(c)
		}
	}
}

// copierOf returns a function that makes a deep copy of a value.
func copierOf[T any]() func(*T) *T {
	parts := partsToCopy(nil, reflect.TypeFor[T](), 0)
	return func(v *T) *T {
		c := *v
		unshare(unsafe.Pointer(&c), parts)
		return &c
	}
}

func TestSearchCopiesAndHashesEveryField(t *testing.T) {
	type inner struct {
		flag bool
		ops  [2][]vsr.Op
	}
	type outer struct {
		name string
		list []inner
		next *inner
	}
	hash, clone := hasherOf[outer](), copierOf[outer]()
	original := &outer{"a", []inner{{ops: [2][]vsr.Op{{1}, {2}}}}, &inner{ops: [2][]vsr.Op{{3}, nil}}}
	want := hash(original)
	for name, change := range map[string]func(*outer){
		"string":          func(o *outer) { o.name = "b" },
		"element":         func(o *outer) { o.list[0].flag = true },
		"nested element":  func(o *outer) { o.list[0].ops[1][0]++ },
		"length":          func(o *outer) { o.list = o.list[:0] },
		"through pointer": func(o *outer) { o.next.ops[0][0]++ },
		"other slice":     func(o *outer) { slices.Reverse(o.next.ops[:]) },
		"nil pointer":     func(o *outer) { o.next = nil },
	} {
		c := clone(original)
		if hash(c) != want {
			t.Fatal("a copy has another hash")
		}
		if change(c); hash(c) == want || hash(original) != want {
			t.Errorf("%s: the change must affect the hash of the copy, and not that of the original", name)
		}
	}
	p := newProperties(names{})
	p.durable(1, 7)
	c := copierOf[properties]()(p)
	if c.durable(2, 7); len(p.holders[7]) != 1 || len(c.holders[7]) != 2 {
		t.Errorf("a copy must have its own nested maps: %v and %v", p.holders, c.holders)
	}
}
