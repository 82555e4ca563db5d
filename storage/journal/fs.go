package journal

import (
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
)

type (
	// FS is the file system of a journal. Every [storage.FS] is one.
	FS = storage.Files
	// File is an open file.
	File = storage.File
)

func bypassCache(f File) {
	if b, ok := f.(optional.CacheBypasser); ok {
		b.BypassCache()
	}
}
