package configtext

import (
	"os"
	"path/filepath"
	"runtime"

	"github.com/diarchy/diarchy/internal/app/config"
)

// dataDirIn chooses the data directory if the environment overrides that of the files. The
// container image names the root of its volume in this way, and a file may name a directory in that
// root. Existing data stays where it is. A new node takes the file's
// directory only if it must refuse the root, because everyone may write to that.
func dataDirIn(root, ofFiles string) string {
	if !isIn(root, ofFiles) || config.MayHoldNode(root) {
		return root
	}
	info, err := os.Stat(root)
	if err == nil && (config.MayHoldNode(ofFiles) || info.Mode().Perm()&0o002 != 0 && runtime.GOOS != "windows") {
		return ofFiles
	}
	return root
}

// isIn reports whether dir is directly inside root.
func isIn(root, dir string) bool {
	dir = filepath.Clean(dir)
	return dir != filepath.Clean(root) && dir != "." && filepath.Dir(dir) == filepath.Clean(root)
}
