package arch

import (
	"errors"
	"go/ast"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// onlyPackage imports one package. The type checker leaves out what depends on the others.
type onlyPackage struct{ *types.Package }

func (p onlyPackage) Import(path string) (*types.Package, error) {
	if p.Package == nil || path != p.Path() {
		return nil, errors.New("not needed")
	}
	return p.Package, nil
}

// One file of package replica holds the engine. No other file has a value of an engine's
// interfaces, or names one of them.
func TestOneFileHoldsTheEngine(t *testing.T) {
	const holder = "internal/node/replica/consensus.go"
	all, set := tree(t)
	typesOf := func(dir string, imported *types.Package) (*types.Package, *types.Info) {
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		conf := types.Config{Importer: onlyPackage{imported}, Error: func(error) {}}
		p, _ := conf.Check(module+"/"+dir, set, slices.Collect(maps.Values(all[dir].files)), info)
		return p, info
	}
	engine, _ := typesOf("framework/engine", nil)
	var guarded []types.Type
	for _, name := range []string{"Engine", "AsyncReader", "Host", "Config"} {
		guarded = append(guarded, engine.Scope().Lookup(name).Type())
	}
	_, info := typesOf("internal/node/replica", engine)
	held := false
	for e, is := range info.Types {
		if !slices.Contains(guarded, is.Type) {
			continue
		}
		if at := set.Position(e.Pos()); strings.HasSuffix(filepath.ToSlash(at.Filename), holder) {
			held = true
		} else {
			t.Errorf("%s: %s is an %s, which only %s may use", at, types.ExprString(e), types.TypeString(is.Type, (*types.Package).Name), holder)
		}
	}
	if !held {
		t.Errorf("no engine was found in %s", holder)
	}
}
