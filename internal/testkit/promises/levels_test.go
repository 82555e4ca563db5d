package promises

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/peerpb"
)

// released has the feature levels that a release already uses, each with its number of lines in
// levels.txt. No line may be added for these levels, because that release could not read the new
// format.
var released = map[int]int{1: 133, 2: 51, 3: 43, 4: 66, 5: 36, 6: 58, 7: 5, 8: 43, 9: 7}

// TestEveryFormatHasALevel compares levels.txt with all formats that nodes of different
// releases share: those of logs, snapshots, the catalogue, and messages between nodes.
func TestEveryFormatHasALevel(t *testing.T) {
	b, err := os.ReadFile(filepath.Join(dir(t), "levels.txt"))
	if err != nil {
		t.Fatal(err)
	}
	listed, count := map[string]bool{}, map[int]int{}
	for line := range strings.Lines(string(b)) {
		number, what, _ := strings.Cut(strings.TrimSpace(line), " ")
		l, err := strconv.Atoi(number)
		if err != nil || l < level.Min || l > level.Max {
			t.Errorf("levels.txt: %q has no level from %d to %d", line, level.Min, level.Max)
		}
		listed[what] = true
		count[l]++
	}
	for l, n := range released {
		if count[l] != n {
			t.Errorf("levels.txt has %d lines for level %d, which was released with %d: give new formats the level %d", count[l], l, n, level.Max)
		}
	}
	for _, what := range sharedFormats(t) {
		if !listed[what] {
			t.Errorf("%q is not in internal/testkit/promises/testdata/levels.txt: nodes of earlier releases cannot read it; see 'A new format' in CONTRIBUTING.md", what)
		}
		delete(listed, what)
	}
	for what := range listed {
		t.Errorf("%q is in levels.txt, and gone or changed: logs and snapshots may still contain it", what)
	}
}

func sharedFormats(t *testing.T) (out []string) {
	for _, c := range []struct{ what, file, typ string }{
		{"control entry", "internal/node/replica/internal/codec/control.go", "Control"},
		{"catalogue command", "internal/node/catalogue/apply.go", "Op"},
		{"VSR message", "vsrengine/vsr/message.go", "Kind"},
	} {
		values := constants(t, c.file, func(typ, name string) bool { return typ == c.typ && name != "kindCount" })
		if len(values) < 5 {
			t.Fatalf("only %d constants of type %s were found in %s", len(values), c.typ, c.file)
		}
		for _, value := range values {
			out = append(out, c.what+" "+value)
		}
	}
	for _, c := range []struct{ what, file, name string }{
		{"entry format", "internal/node/replica/internal/codec/entry.go", "entryFormat"},
		{"entry flag", "internal/node/replica/internal/codec/entry.go", "flagSession"},
		{"entry flag", "internal/node/replica/internal/codec/entry.go", "flagOwner"},
		{"session flag", "internal/node/replica/internal/sessions/encoding.go", "sessionOwned"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatFirst"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatLevelled"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatRecovered"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatQuota"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatCallers"},
		{"snapshot format", "internal/node/replica/internal/statefile/payload.go", "FormatWriters"},
		{"session flag", "internal/node/replica/internal/sessions/encoding.go", "sessionCaller"},
		{"entry of eras", "internal/node/eras/reports.go", "sealPrefix"},
		{"entry of eras", "internal/node/eras/reports.go", "beginData"},
		{"flag of a session's opening", "internal/node/replica/callers.go", "openExtended"},
		{"terms of a successor", "internal/node/replica/internal/codec/successor.go", "termsMark"},
		{"basis of a successor", "internal/node/replica/internal/codec/successor.go", "basisMark"},
		{"subject of a decision", "internal/node/replica/internal/poison/guard.go", "aboutRestore"},
		{"kv snapshot format", "fsm/kv/snapshot.go", "snapshotWithOwners"},
		{"kv command", "fsm/kv/command.go", "OpPutInSession"},
		{"kv command", "fsm/kv/command.go", "OpLock"},
		{"durable machine format", "internal/node/replica/internal/codec/host.go", "hostFormat"},
		{"handshake version", "internal/node/streamnet/handshake.go", "handshakeVersion"},
		{"handshake version", "internal/node/streamnet/handshake.go", "stampedVersion"},
		{"shared heartbeat version", "raftengine/internal/idle/heartbeat.go", "heartbeatVersion"},
		{"VSR encoding version", "internal/protocol/vsrwire/encoder.go", "Version"},
		{"journal version", "storage/journal/layout.go", "Version"},
		{"gossip metadata version", "discovery/meta.go", "metaVersion"},
	} {
		values := constants(t, c.file, func(_, name string) bool { return name == c.name })
		if len(values) != 1 {
			t.Fatalf("%s has no constant %s", c.file, c.name)
		}
		out = append(out, c.what+" "+values[0])
	}
	fields(reflect.TypeFor[catalogue.State](), "catalogue", &out)
	fields(reflect.TypeFor[catalogue.Command](), "catalogue command", &out)
	methods := peerpb.File_internal_node_peerpb_peer_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		out = append(out, "call between nodes "+string(methods.Get(i).Name()))
	}
	return out
}

// constants returns the values of a file's constants for which want returns true. In a group
// with iota, the value is the constant's position in the group.
func constants(t *testing.T, file string, want func(typ, name string) bool) (out []string) {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(Root(t), file), nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range f.Decls {
		g, ok := d.(*ast.GenDecl)
		if !ok || g.Tok != token.CONST {
			continue
		}
		typ := ""
		for i, s := range g.Specs {
			s := s.(*ast.ValueSpec)
			value := strconv.Itoa(i)
			if len(s.Values) > 0 {
				typ = ""
				if lit, ok := s.Values[0].(*ast.BasicLit); ok {
					value = lit.Value
				}
			}
			if id, ok := s.Type.(*ast.Ident); ok {
				typ = id.Name
			}
			if want(typ, s.Names[0].Name) {
				out = append(out, strings.Trim(value, `"`))
			}
		}
	}
	return out
}

// fields lists the JSON names of a type's fields, including the fields of nested types.
func fields(typ reflect.Type, in string, out *[]string) {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	if typ.Kind() != reflect.Struct {
		return
	}
	for f := range typ.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			fields(f.Type, in, out)
			continue
		}
		*out = append(*out, in+"."+name)
		fields(f.Type, in+"."+name, out)
	}
}
