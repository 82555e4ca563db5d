package exactjson

import (
	"encoding"
	"reflect"
	"slices"
	"strings"
)

// dependsOnGoVersion reports whether a type has methods or tags that encoding/json honors only from Go 1.27. Such a type is left
// to that package in both directions. It decodes most values, and would silently drop fields that were written by other rules.
func dependsOnGoVersion(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	_, writes := p.MethodByName("MarshalJSONTo") // Go 1.26 lacks the interfaces
	_, reads := p.MethodByName("UnmarshalJSONFrom")
	onlyAppends := p.Implements(reflect.TypeFor[encoding.TextAppender]()) && !p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
	if t != numberType && (writes || reads || onlyAppends) {
		return true
	}
	return t.Kind() == reflect.Struct && slices.ContainsFunc(reflect.VisibleFields(t), hasNewTag)
}

func hasNewTag(f reflect.StructField) bool {
	tag := f.Tag.Get("json")
	given, _, _ := strings.Cut(tag, ",")
	name, options := parseTag(tag)
	return name != given || slices.ContainsFunc(options, func(option string) bool {
		return option == "embed" || strings.HasPrefix(option, "format:") || strings.HasPrefix(option, "case:")
	})
}
