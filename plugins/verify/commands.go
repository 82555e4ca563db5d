package verify

import (
	"context"
	"encoding/json"
	"go/constant"
	"go/types"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A command of the form {"NAME": …} has a name. This file finds the names that a machine knows, and
// those that a run has not sent.

// unsent are the names of a machine's commands that no check has sent so far.
type unsent []string

// strike removes the names of these commands.
func (u *unsent) strike(commands [][]byte) {
	for _, c := range commands {
		var fields map[string]json.RawMessage
		if len(*u) == 0 {
			return
		}
		_ = json.Unmarshal(c, &fields) // any other command has no name
		for sent := range fields {
			*u = slices.DeleteFunc(*u, func(name string) bool { return name == sent })
		}
	}
}

// commandNames returns the names of the commands of a machine that has executed v.commands, or nil if they cannot be known.
// The libraries for Python and TypeScript list them in a refusal. Its text cannot change, because it is an answer.
func (v *verifier) commandNames(ctx context.Context, m fsm.Machine) []string {
	if !v.processes.language.listsCommands {
		return v.source.commands
	}
	at := time.Unix(commandsFrom, 0).Add(time.Duration(len(v.commands)) * time.Millisecond).UnixNano()
	b := fsm.Batch{Time: at, Entries: []fsm.Entry{{Index: uint64(len(v.commands) + 1), Time: at, Data: []byte("{}")}}}
	results := resultsFor(b)
	if applyInTime(ctx, m, b, results) != nil {
		return nil // the checks report a crash
	}
	if list, ok := strings.CutPrefix(results[0].Err, "expected an object with one of the fields "); ok {
		return strings.Split(list, ", ")
	}
	return nil
}

// commandNames returns the names that a package declares as a typed.Command. It adds those of an embedded fsm.Typed, if its
// command is a struct with a pointer for each of them, and with tags that say that it is JSON.
func (s *scan) commandNames() (names []string) {
	for _, x := range s.info.Types {
		if t := named(x.Type); x.Value != nil && t != nil && t.Name() == "Command" && t.Pkg().Path() == "github.com/diarchy/diarchy/fsm/typed" {
			names = append(names, constant.StringVal(x.Value))
		}
	}
	for _, object := range s.info.Defs {
		field, ok := object.(*types.Var)
		if !ok || !field.Embedded() {
			continue
		}
		typed, ok := types.Unalias(field.Type()).(*types.Named)
		if !ok || typed.Obj().Name() != "Typed" || typed.Obj().Pkg().Name() != "fsm" || typed.TypeArgs().Len() == 0 {
			continue
		}
		if command, ok := typed.TypeArgs().At(0).Underlying().(*types.Struct); ok {
			names = append(names, alternatives(command)...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func alternatives(command *types.Struct) (names []string) {
	for i := range command.NumFields() {
		name, _, _ := strings.Cut(reflect.StructTag(command.Tag(i)).Get("json"), ",")
		if _, optional := command.Field(i).Type().Underlying().(*types.Pointer); !optional || name == "" || name == "-" {
			return nil
		}
		names = append(names, name)
	}
	return names
}
