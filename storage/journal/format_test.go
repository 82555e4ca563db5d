package journal

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func smallConfig() Config {
	return Config{Dir: "r", FS: memfs.New(), Replica: 7, Node: "n1", PipelineMax: 4, BatchBytesMax: 8 << 10, SegmentBytes: 1}
}

func TestInvalidFormatFiles(t *testing.T) {
	c := smallConfig()
	valid := appendFormat(nil, &c)
	unknownFlag := slices.Clone(valid)
	unknownFlag[7] = 0x80
	invalid := [][]byte{unknownFlag, append(slices.Clone(valid), 0)}
	for n := range valid {
		invalid = append(invalid, valid[:n:n])
	}
	for _, b := range invalid {
		if _, err := decodeFormat(b); !errors.Is(err, ErrFormatDamaged) {
			t.Errorf("%x: %v", b, err)
		}
	}
}

// Both copies have a valid checksum.
func TestInvalidViewRecords(t *testing.T) {
	valid := vsrwire.AppendRecord(nil, &vsr.Record{View: 1, Members: vsr.NewMembership(vsr.Member{ID: 7, Role: vsr.Voter, Name: "n1"})})
	for _, b := range [][]byte{valid[:len(valid)-1], append(slices.Clone(valid), 0)} {
		c := smallConfig()
		if err := c.format(b); err != nil {
			t.Fatal(err)
		}
		j, _, err := Open(c)
		if err == nil {
			_ = j.Close()
		}
		if !errors.Is(err, ErrRecordDamaged) {
			t.Errorf("a record of %d bytes instead of %d: %v", len(b), len(valid), err)
		}
	}
}

// The directories of earlier releases have the second copy there.
func TestPlainRecordHasOneBlockForEachCopy(t *testing.T) {
	c := smallConfig()
	if err := FormatPlain(c, make([]byte, PlainRecordMax)); err != nil {
		t.Fatal(err)
	}
	if size := c.fileSize("r/record"); size != 2*4096 {
		t.Errorf("the file has %d bytes", size)
	}
}

// A later version may have a shorter file.
func TestDirectoryOfAnotherVersion(t *testing.T) {
	c := smallConfig()
	if err := c.format([]byte{1}); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := Inspect(c.FS, "r", &out); err != nil || strings.Contains(out.String(), "virgin") {
		t.Errorf("an invalid view record: %v\n%s", err, out.String())
	}
	f, err := twin.Create(c.FS, "r/format", formatLayout, le.AppendUint32(nil, Version+1))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, _, err := Open(c); !errors.Is(err, ErrVersion) {
		t.Errorf("Open returns %v", err)
	}
	if err := ApplyBacklog(c.FS, "r", nil); err != nil {
		t.Errorf("the shared log waits for it: %v", err)
	}
	out.Reset()
	if err := Inspect(c.FS, "r", &out); err != nil || strings.Contains(out.String(), "pipeline_max") {
		t.Errorf("Inspect returns %v and\n%s", err, out.String())
	}
}
