// Package glob finds files by a pattern below a directory whose own path is no pattern. With filepath.Glob, a directory
// such as "orders [2]" would have no files.
package glob

import (
	"io/fs"
	"os"
	"path/filepath"
)

// In returns the sorted paths below dir that match a pattern of path.Match. It skips what it cannot read.
func In(dir, pattern string) []string {
	found, _ := fs.Glob(os.DirFS(filepath.Clean(dir)), pattern) // fails only for a malformed pattern, which then has no match
	for i, name := range found {
		found[i] = filepath.Join(dir, filepath.FromSlash(name))
	}
	return found
}
