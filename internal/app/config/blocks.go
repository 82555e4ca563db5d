package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

// deadlineMin is the shortest deadline that a plugin block may set.
const deadlineMin = time.Second

// plugin checks a plugin block and the executable that it names.
func (k *checker) plugin(p *Plugin) {
	refuse := func(key, format string, args ...any) {
		at, ok := p.Where[key]
		if !ok {
			at = p.At
		}
		k.ps.Add(at, "plugin %q: "+format, append([]any{p.Label()}, args...)...)
	}
	if !isName(p.Name) {
		refuse("", "the name: expected %s", nameFormWords)
	}
	for key, d := range map[string]time.Duration{"batch_deadline": p.BatchDeadline, "load_deadline": p.LoadDeadline} {
		if d != 0 && d < deadlineMin {
			refuse(key, "%s = %s: expected %s or more: a busy state machine is sometimes late, and killing it would only cost more time", key, d, deadlineMin)
		}
	}
	if p.Path == "" {
		refuse("path", "path is not set: expected the executable of a state machine")
		return
	}
	info, err := os.Stat(p.Path)
	switch {
	case err != nil:
		refuse("path", "path = %q: %s; expected the executable of a state machine", p.Path, Reason(err))
		return
	case !info.Mode().IsRegular():
		refuse("path", "path = %q is not a file; expected the executable of a state machine", p.Path)
		return
	case info.Mode().Perm()&0o111 == 0 && runtime.GOOS != "windows":
		refuse("path", "path = %q is not executable: chmod +x it", p.Path)
		return
	}
	k.checksum(p, refuse)
	k.interpreter(p)
}

// checksum checks that a plugin's executable has the configured checksum. CheckPlugin reads
// the file for this. Reading it takes most of a node's start time. So this method reads the
// file again only for an error message that shows the file's actual checksum.
func (k *checker) checksum(p *Plugin, refuse func(key, format string, args ...any)) {
	want, err := hex.DecodeString(p.SHA256)
	valid := err == nil && len(want) == sha256.Size
	var refused error
	if valid && k.known.CheckPlugin != nil {
		if refused = k.known.CheckPlugin(*p); refused == nil {
			return
		}
	}
	have, err := filehash.SHA256(p.Path)
	switch {
	case err != nil:
		refuse("path", "path = %q: %s", p.Path, Reason(err))
	case p.SHA256 == "":
		refuse("sha256", "sha256 is not set: the file has now\n    sha256 = %q", have)
	case !valid:
		refuse("sha256", "sha256 = %q: expected 64 hexadecimal digits", p.SHA256)
	case !strings.EqualFold(have, p.SHA256):
		refuse("sha256", "the checksum differs: expected %s, the file %s has %s; if the new file is the right one, set sha256 to its checksum", strings.ToLower(p.SHA256), p.Path, have)
	case refused != nil:
		k.ps.Add(p.At, "%s", refused)
	}
}

// group checks a group block against the available engines, state machines and plugins.
func (k *checker) group(g *Group) {
	at := func(key string) Place {
		if p, ok := g.Where[key]; ok {
			return p
		}
		return g.At
	}
	refuse := func(key, format string, args ...any) {
		k.ps.Add(at(key), "group %q: "+format, append([]any{g.Name}, args...)...)
	}
	switch {
	case !isName(g.Name):
		refuse("", "the name: expected %s", nameFormWords)
	case slices.Contains(k.known.ReservedGroups, g.Name):
		refuse("", "the name is reserved: choose another")
	}
	k.replicas(g, at, refuse)
	if g.OnCrash != "" && g.OnCrash != "halt" && g.OnCrash != "skip" {
		refuse("on_crash", `on_crash = %q: expected "halt" or "skip"`, g.OnCrash)
	}
	if g.Durability != "disk" && g.Durability != "memory" {
		refuse("durability", `durability = %q: expected "disk" or "memory"`, g.Durability)
	} else {
		k.engine(g, at, refuse)
	}
	k.machine(g, refuse)
	if k.known.CheckGroup == nil {
		return
	}
	if err := k.known.CheckGroup(k.c, *g); err != nil && !k.hasError(g) {
		k.ps.Add(placeIn(g, err), "%s", err)
	}
}

// hasError reports whether an error for the group has been found already.
func (k *checker) hasError(g *Group) bool {
	return slices.ContainsFunc(k.ps, func(p Problem) bool {
		return !p.Warning && strings.HasPrefix(p.Message, fmt.Sprintf("group %q: ", g.Name))
	})
}

// placeIn returns the place of the setting that the error names. If the error names no
// setting, placeIn returns the place of the group's block.
func placeIn(g *Group, err error) Place {
	for key, at := range g.Where {
		if strings.Contains(err.Error(), key+" = ") {
			return at
		}
	}
	return g.At
}

func (k *checker) replicas(g *Group, at func(string) Place, refuse func(string, string, ...any)) {
	expect := k.c.Gossip.BootstrapExpect
	switch {
	case g.Replicas < 1:
		refuse("replicas", "replicas = %d: expected 1 or more; 3 and 5 are usual", g.Replicas)
	case expect > 0 && expect < g.Replicas:
		refuse("replicas", "replicas = %d is more than gossip.bootstrap_expect = %d: the cluster would start with too few nodes for the group", g.Replicas, expect)
	case g.Replicas%2 == 0:
		k.ps.Warn(at("replicas"), "group %q: replicas = %d: an even number survives no more failures than %d", g.Name, g.Replicas, g.Replicas-1)
	}
}

// MemoryRisk explains the risk of a group that keeps its log only in memory.
func MemoryRisk(replicas int) string {
	when := "a replica stops (a restart, a power cut)"
	if tolerated := (replicas - 1) / 2; tolerated > 0 {
		when = fmt.Sprintf("more than %d of the %d replicas stop at the same time (a power cut, restarts too soon one after another)", tolerated, replicas)
	}
	return `durability = "memory": acknowledged writes are only in memory; when ` + when +
		`, the group stops until an operator recovers it, and writes since its newest snapshot or backup may be lost; "disk" keeps everything`
}

func (k *checker) engine(g *Group, at func(string) Place, refuse func(string, string, ...any)) {
	g.Engine = cmp.Or(g.Engine, k.known.DefaultEngine)
	names := strings.Join(slices.Sorted(maps.Keys(k.known.Engines)), ", ")
	check, ok := k.known.Engines[g.Engine]
	switch {
	case g.Engine == "":
		refuse("engine", "engine is not set: expected one of %s", names)
		return
	case !ok:
		refuse("engine", "engine = %q: expected one of %s", g.Engine, names)
		return
	}
	if check != nil {
		if err := check(g.Durability, nil); err != nil {
			refuse("durability", "durability = %q: %s", g.Durability, err)
			return
		}
		if err := check(g.Durability, g.Options); err != nil {
			refuse("options", "options: %s", err)
		}
	}
	if g.Durability == "memory" {
		k.ps.Warn(at("durability"), "group %q: %s", g.Name, MemoryRisk(g.Replicas))
	}
}

func (k *checker) machine(g *Group, refuse func(string, string, ...any)) {
	kind, name, _ := strings.Cut(g.Machine, ":")
	switch {
	case g.Machine == "":
		refuse("machine", `machine is not set: expected "builtin:NAME" (%s) or "plugin:NAME"`, strings.Join(k.known.Builtins, ", "))
	case kind == "builtin":
		if !slices.Contains(k.known.Builtins, name) {
			refuse("machine", "machine = %q: expected one of %s", g.Machine, "builtin:"+strings.Join(k.known.Builtins, ", builtin:"))
		}
	case kind == "plugin" && name != "":
		if _, ok := k.c.Plugin(name); ok {
			return
		}
		plain, _, versioned := strings.Cut(name, "@")
		if p, ok := k.c.Plugin(plain); ok && versioned {
			refuse("machine", "machine = %q: block plugin %q has version %q; add a block plugin %q", g.Machine, plain, p.Version, name)
			return
		}
		refuse("machine", "machine = %q: there is no block plugin %q; add one with path and sha256", g.Machine, name)
	default:
		refuse("machine", `machine = %q: expected "builtin:NAME" or "plugin:NAME"`, g.Machine)
	}
}
