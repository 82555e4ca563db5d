package storage_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestNoFlippedBitChangesJSON(t *testing.T) {
	type record struct {
		ID     string
		Format int
	}
	fs, want := memfs.New(), record{"a5ad", 3}
	if err := storage.WriteJSON(fs, "r.json", want); err != nil {
		t.Fatal(err)
	}
	whole := bytes.Clone(fs.Bytes("r.json"))
	var plain record
	if err := json.Unmarshal(whole, &plain); err != nil || plain != want {
		t.Errorf("a reader that knows no checksum gets %v, %v", plain, err)
	}
	read := func(b []byte) (got record, err error) {
		if err := storage.WriteFile(fs, "r.json", b); err != nil {
			t.Fatal(err)
		}
		err = storage.ReadJSON(fs, "r.json", &got)
		return got, err
	}
	for _, b := range [][]byte{whole, []byte("{\n  \"ID\": \"a5ad\",\n  \"Format\": 3\n}\n"), bytes.ReplaceAll(whole, []byte("\n"), []byte("\r\n"))} {
		if got, err := read(b); err != nil || got != want {
			t.Errorf("%q is read as %v, %v", b, got, err)
		}
	}
	for bit := range 8 * len(whole) {
		flipped := bytes.Clone(whole)
		flipped[bit/8] ^= 1 << (bit % 8)
		if got, err := read(flipped); err == nil && got != want {
			t.Errorf("%q is read as %v", flipped, got)
		}
	}
}
