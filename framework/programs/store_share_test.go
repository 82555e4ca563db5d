package programs_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	. "github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/storage"
)

func TestGroupsShareAFile(t *testing.T) {
	dir := t.TempDir()
	signers := func() (Signers, error) { return ParseSigners(ann.Line("orders") + bob.Line("orders")) }
	s := NewStore(storage.OS, dir, signers, func() service.Room { return service.Room{} })
	read := func(bundle []byte) Bundle {
		b, err := Read(bytes.NewReader(bundle))
		check(t, err)
		return b
	}
	bundle, machine := ann.Bundle("orders", "1", "a program")
	onlyHead := bundle[:bytes.IndexByte(bundle, '\n')+1]
	has := func(group string, want []byte) {
		t.Helper()
		var got bytes.Buffer
		check(t, s.With(Ref{group, machine}, func(b Bundle) error { _, err := b.WriteTo(&got); return err }))
		if !bytes.Equal(got.Bytes(), want) {
			t.Errorf("%s has %q", group, &got)
		}
	}
	check(t, s.Put(t.Context(), "a", read(bundle)))
	if err := s.Put(t.Context(), "b", read(onlyHead)); err == nil {
		t.Error("a client has got another group's program for its head")
	}
	for range 2 {
		check(t, s.Share(t.Context(), "b", read(onlyHead)))
	}
	has("b", bundle)
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(files) != 2 {
		t.Fatalf("the store has %v", files)
	}

	for _, file := range files { // what a crash leaves between a link and its rename
		group, _, _ := strings.Cut(filepath.Base(file), "-")
		check(t, os.Link(file, filepath.Join(dir, group+"-unfinished")))
	}
	signedAgain, _ := bob.Bundle("orders", "1", "a program")
	check(t, s.Share(t.Context(), "b", read(signedAgain)))
	has("a", bundle)
	has("b", signedAgain)
	check(t, s.With(Ref{"a", machine}, func(b Bundle) error { return b.Extract(io.Discard, ThisSystem) }))
}
