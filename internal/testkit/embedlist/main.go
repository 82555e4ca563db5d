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
	framework framework/catalogue framework/engine framework/enginekit framework/eras framework/health framework/internal/*
	framework/nodetest framework/peer framework/peerpb framework/plan framework/programs framework/replica
	framework/replica/internal/* framework/service framework/streamnet
	fsm fsm/fsmtest fsm/kv fsm/sqlite fsm/sqlite/internal/conn fsm/sqlite/internal/format fsm/sqlite/internal/guard
	fsm/sqlite/internal/store fsm/typed
	internal/invariants internal/lab/inprocess internal/level internal/machine/* internal/protocol/*
	internal/base/certs internal/base/files/diskspace internal/base/files/durable internal/base/files/filehash
	internal/base/files/filelock internal/base/files/glob internal/base/files/textfile internal/base/flow/* internal/base/hlog
	internal/base/system/loopback internal/base/system/memlimit internal/base/system/neterr internal/base/system/offspring
	internal/base/system/race internal/base/text/bytesize internal/base/text/display internal/base/text/exception internal/base/text/rewind
	internal/testkit/eventually internal/testkit/memnet internal/testkit/noderig internal/testkit/onethread
	plugins/fsmpb plugins/internal/wire plugins/plugintest plugins/sdk
	raftengine raftengine/internal/* raftengine/raftfsm
	server server/internal/* server/page
	storage storage/internal/* storage/journal storage/memfs storage/sharedlog
	vsrengine vsrengine/journal vsrengine/journal/memfs vsrengine/vsr vsrengine/wire
`

const otherFiles = "go.mod go.sum LICENSE server/page/*.html server/page/*.css server/page/*.js"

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
