package arch

import (
	"go/ast"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Everything that a node stores goes through storage.FS, so that tests can give it a disk that fails.
func TestNodesUseOneFileSystem(t *testing.T) {
	stores := regexp.MustCompile(`^(framework|raftengine|vsrengine|discovery|storage/journal)(/|$)`)
	direct := regexp.MustCompile(`^(os\.(Open|Create|Mkdir|Read(File|Dir)|WriteFile|Remove|Rename|L?[sS]tat|L?[cC]h(mod|own)|Link|Symlink|Truncate)|filepath\.(Walk|Glob))`)
	exceptions := []string{
		"raftengine/internal/oldstore/",                    // raft-wal and raft-boltdb open real files
		"framework/internal/datadir/recover_owner_unix.go", // only real files have owners
		"framework/programs/store_share.go",                // only real files have links; on another FS it copies
		"framework/enginetest/",                            // damages the files of any engine
		"framework/enginekit/explorer/",                    // saves the diagram of a failed test
		"raftengine/raftimport/",                           // reads the files of another program
		"internal/lab/vsrsim/soak.go",                      // a tool's own record
	}
	all, set := tree(t)
	for dir, p := range all {
		if !stores.MatchString(dir) {
			continue
		}
	files:
		for _, file := range p.files {
			for _, e := range exceptions {
				if strings.Contains(filepath.ToSlash(set.Position(file.Pos()).Filename), e) {
					continue files
				}
			}
			for n := range ast.Preorder(file) {
				if s, ok := n.(*ast.SelectorExpr); ok {
					if x, ok := s.X.(*ast.Ident); ok && direct.MatchString(x.Name+"."+s.Sel.Name) {
						t.Errorf("%s: %s.%s goes past storage.FS", set.Position(s.Pos()), x.Name, s.Sel.Name)
					}
				}
			}
		}
	}
}
