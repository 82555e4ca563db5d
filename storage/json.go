package storage

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"path/filepath"
)

// A flipped bit often leaves valid JSON, with another id or name. So the first member of an object
// is a checksum of all the lines after it. Readers that do not know the member ignore it.
const sumBegin = "{\n  \"crc32c\": "

func sumOf(rest []byte) []byte {
	return fmt.Appendf(nil, `"%08x",`, crc32.Checksum(rest, crc32.MakeTable(crc32.Castagnoli)))
}

// WriteJSON replaces a file by the JSON of v; see [WriteFile]. An object gets a checksum as its
// first member, "crc32c".
func WriteJSON(fsys FS, name string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return fmt.Errorf("encode %s: %w", filepath.Base(name), err)
	}
	b = append(b, '\n')
	if rest, isObject := bytes.CutPrefix(b, []byte("{\n")); isObject {
		b = fmt.Appendf(nil, "%s%s\n%s", sumBegin, sumOf(rest), rest)
	}
	if err := WriteFile(fsys, name, b); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// ReadJSON reads a file written by [WriteJSON]. A file without the checksum's line is not checked.
func ReadJSON(fsys FS, name string, into any) error {
	b, err := ReadFile(fsys, name)
	if err != nil {
		return err
	}
	if after, summed := bytes.CutPrefix(b, []byte(sumBegin)); summed {
		sum, rest, _ := bytes.Cut(after, []byte("\n"))
		if !bytes.Equal(sum, sumOf(rest)) {
			return fmt.Errorf("%s is damaged: it does not match its checksum (if you have edited it, delete the line with \"crc32c\")", name)
		}
		b = append([]byte("{\n"), rest...)
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s is damaged: %w", name, err)
	}
	return nil
}
