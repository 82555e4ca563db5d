package journal

import "github.com/diarchy/diarchy/storage"

type (
	// FS is the file system of a journal. Every [storage.FS] is one.
	FS = storage.Files
	// File is an open file.
	File = storage.File
)
