// Command embedlist writes the go:embed directives of diarchy.Source. Run it in the module's root.
//
// A pattern cannot exclude test files, so each folder gets up to five patterns that together match all other Go files.
// A pattern that matches no file would be an error, so only those that are needed are written.
package main

import (
	"fmt"
	"io/fs"
	"log"
	"os"
	"regexp"
	"strings"
)

// folders have the packages that a plugin and its tests import.
const folders = `
	client client/clientotel client/clientpb
	clustertest
	framework framework/engine framework/enginekit framework/internal/* framework/nodetest framework/programs framework/service
	fsm fsm/fsmtest fsm/kv fsm/sqlite fsm/sqlite/internal/conn fsm/sqlite/internal/format fsm/sqlite/internal/guard
	fsm/sqlite/internal/store fsm/typed
	internal/invariants internal/lab/inprocess internal/level internal/machine/* internal/protocol/*
	internal/base/certs internal/base/files/diskspace internal/base/files/durable internal/base/files/filehash
	internal/base/files/filelock internal/base/files/glob internal/base/files/textfile internal/base/flow/* internal/base/hlog
	internal/base/system/loopback internal/base/system/memlimit internal/base/system/neterr internal/base/system/offspring
	internal/base/system/race internal/base/text/bytesize internal/base/text/display internal/base/text/exception internal/base/text/rewind
	internal/node/budget internal/node/catalogue internal/node/collectors internal/node/donor internal/node/eras internal/node/health
	internal/node/operation internal/node/peerpb internal/node/replica internal/node/replica/internal/* internal/node/streamnet
	internal/testkit/eventually internal/testkit/memnet internal/testkit/noderig internal/testkit/onethread
	plugins/fsmpb plugins/internal/wire plugins/plugintest plugins/sdk
	raftengine raftengine/internal/* raftengine/raftfsm
	server server/internal/* internal/node/page
	storage storage/internal/* storage/journal storage/memfs storage/sharedlog
	vsrengine vsrengine/vsr
`

const otherFiles = "go.mod go.sum LICENSE internal/node/page/*.html internal/node/page/*.css internal/node/page/*.js"

var notTests = []string{"*[^t].go", "*[^s]t.go", "*[^e]st.go", "*[^t]est.go", "*[^_]test.go"}

var directives = regexp.MustCompile(`(?m)(^//go:embed .*\n)+`)

func main() {
	source, err := generate(os.DirFS("."))
	if err == nil {
		err = os.WriteFile("source.go", source, 0o644)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// generate returns the module's source.go with the directives that its files need.
func generate(module fs.FS) ([]byte, error) {
	source, err := fs.ReadFile(module, "source.go")
	if err != nil {
		return nil, err
	}
	lines := "//go:embed " + otherFiles + "\n"
	for folder := range strings.FieldsSeq(folders) {
		var patterns []string
		for _, name := range notTests {
			if files, _ := fs.Glob(module, folder+"/"+name); len(files) > 0 {
				patterns = append(patterns, folder+"/"+name)
			}
		}
		if len(patterns) == 0 {
			return nil, fmt.Errorf("%s has no Go files: remove it from the list in internal/testkit/embedlist", folder)
		}
		lines += "//go:embed " + strings.Join(patterns, " ") + "\n"
	}
	return directives.ReplaceAllLiteral(source, []byte(lines)), nil
}
