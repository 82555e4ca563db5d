package sqlimport

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// These are from SQLite's file format.
const (
	magic       = "SQLite format 3\x00"
	headerBytes = 100
	pageSizeAt  = 16
	encodingAt  = 56
	inUTF8      = 1
)

// companions are the ends of the names of a database's files. The newest commits may be only in the WAL, and a journal
// undoes one that was interrupted.
var companions = []string{"", "-wal", "-journal"}

// copyDatabase copies the files, because even a connection that only reads may write beside a database.
func copyDatabase(ctx context.Context, from, to string) error {
	from, err := filepath.EvalSymlinks(from) // SQLite keeps the companions beside the target
	if err != nil {
		return err
	}
	if err := checkHeader(from); err != nil {
		return err
	}
	before := stampOf(from)
	for _, end := range companions {
		if err := copyFile(ctx, from+end, to+end); err != nil {
			return err
		}
	}
	if stampOf(from) != before {
		return errors.New("it has changed while it was read: stop the program that writes it, or import a copy from sqlite3's .backup")
	}
	return nil
}

// stampOf changes when a database is written.
func stampOf(path string) (stamp string) {
	for _, end := range companions {
		if info, err := os.Stat(path + end); err == nil {
			stamp += fmt.Sprintln(end, info.Size(), info.ModTime().UnixNano())
		}
	}
	return stamp
}

func checkHeader(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	} else if !info.Mode().IsRegular() {
		return errors.New("it is not a file")
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	header := make([]byte, headerBytes)
	if _, err := f.ReadAt(header, 0); err != nil && err != io.EOF {
		return err
	}
	pageBytes := int64(binary.BigEndian.Uint16(header[pageSizeAt:]))
	if pageBytes <= 1 { // 1 stands for 65536, and SQLite itself refuses 0
		pageBytes = 1 << 16
	}
	switch {
	case !strings.HasPrefix(string(header), magic):
		return errors.New("it is not a SQLite database, or it is encrypted: the sqlite3 shell makes one from SQL or CSV")
	case info.Size()%pageBytes != 0: // SQLite would fill the last page with zeros
		return errors.New("it ends within a page, so it was cut short")
	case binary.BigEndian.Uint32(header[encodingAt:]) > inUTF8:
		return errors.New("its text is in UTF-16: convert it with sqlite3 FILE '.dump --preserve-rowids' | sqlite3 utf8.db")
	}
	return nil
}

// copyFile does nothing if there is no such file.
func copyFile(ctx context.Context, from, to string) error {
	f, err := os.Open(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	return cmp.Or(writeFile(to, f), ctx.Err())
}

func writeFile(path string, content io.WriterTo) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = content.WriteTo(f)
	return cmp.Or(err, f.Close())
}
