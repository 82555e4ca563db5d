package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

func checkNode(n Node) error {
	if _, err := engine.ParseUUID(string(n.ID)); err != nil {
		return engine.ErrInvalid.Because("node id: %s", err)
	}
	if len(n.Version) > service.NameBytesMax || !utf8.ValidString(n.Version) {
		return engine.ErrInvalid.Because("node version is over %d bytes", service.NameBytesMax)
	}
	if n.Zone != "" && service.ValidName(n.Zone) != nil {
		return engine.ErrInvalid.Because("zone %q: a zone has a name like a node", n.Zone)
	}
	return service.ValidName(n.Name)
}

// CheckSame returns an error with the first difference between the group's spec and a
// wanted one, or nil. If the wanted spec names no nodes, any placement is accepted.
func CheckSame(have, want service.GroupSpec) error {
	what, h, w := Difference(have, want)
	if what == "" {
		return nil
	}
	// Replicas compare their answers, so this text must not change.
	return engine.ErrConflict.Because("group %q: %s is %v in the catalogue and %v in the configuration: change the configuration, or destroy the group and create it anew",
		have.Name, what, h, w)
}

// Difference returns the name of the first setting that differs between two specs, with
// both values. The name is "" if the specs are equal. Quota and OnCrash are not compared, because they change.
func Difference(have, want service.GroupSpec) (what string, h, w any) {
	have, want = have.WithDefaults(), want.WithDefaults()
	switch {
	case have.Engine != want.Engine:
		return "engine", quoted(have.Engine), quoted(want.Engine)
	case have.Machine != want.Machine:
		return "machine", quoted(have.Machine), quoted(want.Machine)
	case have.Replicas != want.Replicas:
		return "replicas", have.Replicas, want.Replicas
	case have.Durability != want.Durability:
		return "durability", quoted(have.Durability), quoted(want.Durability)
	case len(want.Nodes) > 0 && len(have.Nodes) > 0 && !slices.Equal(have.Nodes, want.Nodes):
		return "nodes", have.Nodes, want.Nodes
	case !maps.Equal(have.Options, want.Options):
		k := firstDifference(have.Options, want.Options)
		return "option " + k, optionText(have.Options, k), optionText(want.Options, k)
	case have.Limits.WithAllDefaults() != want.Limits.WithAllDefaults():
		return "limits", limitsText(have.Limits), limitsText(want.Limits)
	}
	return "", nil, nil
}

// SameButVersion reports whether two names of machines, as in GroupSpec, differ at most
// in their version.
func SameButVersion(a, b string) bool {
	a, _, _ = strings.Cut(a, "@")
	b, _, _ = strings.Cut(b, "@")
	return a == b
}

// limitsText leaves out the newer limits, because old logs must replay to the same errors.
func limitsText(l service.Limits) string {
	return strings.Replace(fmt.Sprintf("%+v", l), " Keys:0 KeySeconds:0 BacklogBytes:0", "", 1)
}

func quoted(s string) string { return fmt.Sprintf("%q", s) }

func optionText(m map[string]string, k string) string {
	if v, ok := m[k]; ok {
		return quoted(v)
	}
	return "not set"
}

func firstDifference(a, b map[string]string) string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	for _, k := range keys {
		if optionText(a, k) != optionText(b, k) {
			return k
		}
	}
	return ""
}
