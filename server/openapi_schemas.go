package server

import (
	"encoding/json"
	"maps"
	"reflect"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// Schemas of single values. The format uint64 is not used, because many generators take an unknown
// format for 32 bits.
var (
	aText     = object{"type": "string"}
	aFlag     = object{"type": "boolean"}
	aCount    = object{"type": "integer", "format": "int64", "minimum": 0}
	aTime     = object{"type": "string", "format": "date-time"}
	aDuration = object{"type": "string", "examples": []string{"30s", "1m30s"}}
	inBase64  = object{"type": "string", "format": "byte", "contentEncoding": "base64"}
	rawBytes  = object{"type": "string", "format": "binary"}
	// anID lacks the format uuid, with which validators demand bits for a version and a variant. Ids have none.
	anID = object{"type": "string", "pattern": "^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$"}
	// anyBits is no integer, or a client would fail on half of its values.
	anyBits = object{"type": "number", "description": "A hash or id with 64 bits and no sign. It may not fit into an int64, and loses digits as a float."}
)

func oneOf(words ...string) object { return object{"type": "string", "enum": words} }

// with returns a schema with one more keyword.
func with(schema object, keyword string, value any) object {
	schema = maps.Clone(schema)
	schema[keyword] = value
	return schema
}

func explained(schema object, text string) object { return with(schema, "description", text) }

// encodedTypes are the types whose JSON is not that of their kind.
var encodedTypes = map[reflect.Type]object{
	reflect.TypeFor[time.Time]():       aTime,
	reflect.TypeFor[time.Duration]():   {"type": "integer", "format": "int64", "description": "In nanoseconds."},
	reflect.TypeFor[engine.UUID]():     anID,
	reflect.TypeFor[service.EventID](): aText,
	reflect.TypeFor[[]byte]():          inBase64,
	reflect.TypeFor[json.RawMessage](): {"description": "Any JSON."},
}

// schemas has the schema of each struct that the description refers to.
type schemas map[reflect.Type]object

func schemaName(t reflect.Type) string { return strings.ToUpper(t.Name()[:1]) + t.Name()[1:] }

func (s schemas) byName() object {
	named := object{}
	for t, schema := range s {
		named[schemaName(t)] = schema
	}
	return named
}

// either is a value of one of several types.
type either []any

// of returns v if it is a schema, and otherwise the schema of its type.
func (s schemas) of(v any) object {
	switch v := v.(type) {
	case object:
		return v
	case either:
		return object{"anyOf": each(v, s.of)}
	}
	return s.ofType(reflect.TypeOf(v))
}

// ofType follows the rules of encoding/json. It returns nil for a type that it does not know.
func (s schemas) ofType(t reflect.Type) object {
	if schema, ok := encodedTypes[t]; ok {
		return schema
	}
	switch t.Kind() {
	case reflect.Bool:
		return aFlag
	case reflect.String:
		return aText
	case reflect.Int, reflect.Int32, reflect.Int64:
		return object{"type": "integer", "format": "int64"}
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		return aCount
	case reflect.Float64:
		return object{"type": "number", "format": "double"}
	case reflect.Pointer:
		return s.ofType(t.Elem())
	case reflect.Slice:
		return object{"type": "array", "items": s.ofType(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": s.ofType(t.Elem())}
	case reflect.Struct:
		if s[t] == nil {
			s[t] = object{"type": "object", "properties": object{}}
			s.addFields(s[t], t, true)
		}
		return object{"$ref": "#/components/schemas/" + schemaName(t)}
	}
	return nil
}

// addFields adds the fields of a struct to a schema. They may all be missing unless "always" is true.
func (s schemas) addFields(schema object, t reflect.Type, always bool) {
	properties := schema["properties"].(object)
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && f.Type.Kind() == reflect.Pointer:
			defer s.addFields(schema, f.Type.Elem(), false) // last, because the struct's own fields hide these
		case f.Anonymous && name == "":
			defer s.addFields(schema, f.Type, always)
		case f.IsExported() && name != "-" && properties[name] == nil:
			omitted := strings.Contains(options, "omit")
			field, refined := fields[t.Name()+"."+name]
			if !refined {
				field = s.ofType(f.Type)
			}
			if mayBeNull(t, f.Type, omitted) {
				field = orNull(field)
			}
			properties[name] = field
			if required, _ := schema["required"].([]string); always && !omitted {
				schema["required"] = append(required, name)
			}
		}
	}
}

// mayBeNull reports whether a field of a struct can be null in JSON. The lists and maps of this
// package's own types never are: see orEmpty.
func mayBeNull(owner, field reflect.Type, omitted bool) bool {
	switch field.Kind() {
	case reflect.Pointer:
		return !omitted || field.Elem().Kind() == reflect.Pointer
	case reflect.Slice, reflect.Map:
		own := owner.PkgPath() == reflect.TypeFor[Server]().PkgPath()
		return !omitted && (!own || field == reflect.TypeFor[[]byte]())
	}
	return false
}

func orNull(schema object) object {
	if kind, ok := schema["type"]; ok {
		return with(schema, "type", []any{kind, "null"})
	}
	return object{"anyOf": []object{schema, {"type": "null"}}}
}
