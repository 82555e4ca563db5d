// Package release tells which release of Diarchy a program was built from. The program
// may be diarchy itself or one that embeds a node.
package release

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"

	"golang.org/x/mod/module"
)

const path = "github.com/diarchy/diarchy"

// next is the release that this source will become.
const next = "0.1.0"

// The linker can set the release in this variable. It must do so if the go command does not know
// the release, for example in a build from an archive of the source.
//
//	go build -ldflags '-X github.com/diarchy/diarchy/internal/release.number=0.1.0'
var number string

// Info describes the release, or the commit, from which a program was built.
type Info struct {
	Version string // "0.1.0", or "0.1.0-dev" between releases
	Commit  string // "unknown" if the go command did not record it
	Changed bool   // the commit was built with uncommitted changes
}

// This returns the [Info] of the running program.
var This = sync.OnceValue(func() Info {
	build, ok := debug.ReadBuildInfo()
	if !ok {
		build = &debug.BuildInfo{}
	}
	return of(build, number)
})

// String returns the version in the short form that nodes send to each other: "0.1.0", or
// with the commit "0.1.0-dev+1c9bfe5a".
func (i Info) String() string {
	if !strings.HasSuffix(i.Version, "-dev") || i.Commit == "unknown" {
		return i.Version
	}
	return i.Version + "+" + i.Commit[:min(len(i.Commit), 8)]
}

// Long returns the version in the form for people: "0.1.0 (commit 1c9bfe5a…, go1.26.0)".
func (i Info) Long() string {
	changed := ""
	if i.Changed {
		changed = " with uncommitted changes"
	}
	return fmt.Sprintf("%s (commit %s%s, %s)", i.Version, i.Commit, changed, runtime.Version())
}

func of(build *debug.BuildInfo, number string) Info {
	i := Info{Version: number, Commit: "unknown"}
	m := build.Main
	if m.Path == path {
		for _, s := range build.Settings {
			switch s.Key {
			case "vcs.revision":
				i.Commit = s.Value
			case "vcs.modified":
				i.Changed = s.Value == "true"
			}
		}
	} else { // the program embeds a node, so Diarchy is one of its dependencies
		for _, d := range build.Deps {
			if d.Path == path {
				m = *d
			}
		}
		if m.Replace != nil {
			m = *m.Replace
		}
	}
	version, _, _ := strings.Cut(m.Version, "+")
	if rev, err := module.PseudoVersionRev(version); err == nil {
		if i.Commit == "unknown" {
			i.Commit = rev
		}
		version = ""
	}
	if released, ok := strings.CutPrefix(version, "v"); ok && i.Version == "" && !i.Changed {
		i.Version = released
	}
	i.Version = cmp.Or(i.Version, next+"-dev")
	return i
}
