// Package configtext reads a node's configuration from files (HCL, or JSON of the same shape), environment variables
// and flags, and shows it again. Every problem names its place: file and line, variable or flag. The values and their
// checks are in package config, which an embedded node links without this parser.
//
// Read settings.go for all settings, and load.go for how sources are merged.
package configtext

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/agext/levenshtein"
	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/json"
	"github.com/zclconf/go-cty/cty"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// Sources are the sources of a configuration. Flags override environment variables, and these
// override files.
type Sources struct {
	// Paths are files or directories. In a directory, all *.hcl and *.json files are read in
	// lexical order. Hidden files are skipped, because editors and file managers create them.
	Paths []string
	// Environ holds NAME=value pairs. Known has the names of DIARCHY_ variables that are
	// valid but not settings.
	Environ, Known []string
	// Flags maps flag names, without dashes, to values.
	Flags map[string]string
}

// fileBytesMax limits the size of a configuration file. nestingMax limits the depth of its
// brackets, because the parsers are recursive and use several kilobytes of stack for each level.
const (
	fileBytesMax = 128 << 10
	nestingMax   = 100
)

// Load reads and merges all sources. The returned problems are only those of reading and
// parsing; call Check for all others. The configuration is usable only if there are no
// errors.
func Load(src Sources) (*config.Config, config.Problems) {
	c := config.New()
	var ps config.Problems
	c.Secrets.Add(strings.Join(src.Paths, "\n"))
	for _, path := range expand(src.Paths, &ps) {
		text, err := textfile.Read(path, fileBytesMax)
		if err != nil {
			ps.Add(config.Place{File: path}, "cannot be read: %s", config.Reason(err))
			continue
		}
		merge(c, path, []byte(text), &ps)
	}
	ofFiles := c.DataDir
	unknown := environment(c, src, &ps)
	root := c.DataDir
	c.DataDir = dataDirIn(root, ofFiles)
	flags(c, src.Flags, &ps)
	unknownVariables(c, unknown, &ps)
	expandHomes(c, &ps)
	if c.DataDir == root && isIn(root, ofFiles) && config.HoldsNode(root) && config.HoldsNode(ofFiles) {
		ps.Warn(c.Where["data_dir"], "both %s and %s hold a node's data, and this node uses the first: remove the data that is out of date", root, ofFiles)
	}
	return c, c.Redact(ps)
}

// Parse parses the text of one file, like Load.
func Parse(name string, text []byte) (*config.Config, config.Problems) {
	c := config.New()
	var ps config.Problems
	merge(c, name, text, &ps)
	return c, c.Redact(ps)
}

// expand lists the files that the paths refer to.
func expand(paths []string, ps *config.Problems) []string {
	var out []string
	for _, path := range paths {
		info, err := os.Stat(path)
		switch {
		case err != nil:
			ps.Add(config.Place{File: path}, "cannot be read: %s; expected an HCL or JSON file, or a directory of them", config.Reason(err))
		case info.IsDir():
			out = append(out, directory(path, ps)...)
		default:
			out = append(out, path)
		}
	}
	return out
}

func directory(path string, ps *config.Problems) []string {
	entries, err := os.ReadDir(path)
	if err != nil {
		ps.Add(config.Place{File: path}, "cannot be read: %s", config.Reason(err))
		return nil
	}
	var out []string
	for _, e := range entries {
		hidden := strings.HasPrefix(e.Name(), ".")
		if ext := extension(e.Name()); !e.IsDir() && !hidden && (ext == ".hcl" || ext == ".json") {
			out = append(out, filepath.Join(path, e.Name()))
		}
	}
	if len(out) == 0 {
		ps.Add(config.Place{File: path}, "holds no *.hcl or *.json file")
	}
	slices.Sort(out)
	return out
}

func extension(name string) string { return strings.ToLower(filepath.Ext(name)) }

// merge applies the settings of a file. They override the settings of earlier files.
func merge(c *config.Config, name string, text []byte, ps *config.Problems) {
	c.Secrets.Add(strings.ReplaceAll(string(text), `\n`, "\n"))
	if line, deep := tooDeep(text); deep {
		ps.Add(config.Place{File: name, Line: line}, "brackets are nested more than %d deep", nestingMax)
		return
	}
	if line, ok := notUTF8(text); ok {
		ps.Add(config.Place{File: name, Line: line}, "is not UTF-8: save the file as UTF-8")
		return
	}
	var file *hcl.File
	var diags hcl.Diagnostics
	if extension(name) == ".json" || bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) { // HCL never starts with a brace
		file, diags = json.Parse(text, name)
	} else {
		file, diags = hclsyntax.ParseConfig(text, name, hcl.InitialPos)
	}
	addDiags(ps, diags, "")
	if diags.HasErrors() {
		return
	}
	blocks := decode(file.Body, "", nodeSettings, c, c.Where, ps, "plugin", "group")
	for _, b := range blocks {
		switch b.Type {
		case "plugin":
			addPlugin(c, b, ps)
		case "group":
			addGroup(c, b, ps)
		}
	}
}

// notUTF8 finds the first line that is not valid UTF-8.
func notUTF8(text []byte) (line int, found bool) {
	for l := range bytes.Lines(text) {
		if line++; !utf8.Valid(l) {
			return line, true
		}
	}
	return 0, false
}

// tooDeep finds the first line at which more than nestingMax brackets are open. It also
// counts brackets in strings and comments. That is harmless, because real files have only a few
// unclosed brackets there.
func tooDeep(text []byte) (line int, deep bool) {
	line = 1
	open := 0
	for _, b := range text {
		switch b {
		case '\n':
			line++
		case '[', '{', '(':
			if open++; open > nestingMax {
				return line, true
			}
		case ']', '}', ')':
			open = max(0, open-1)
		}
	}
	return 0, false
}

func blockAt(b *hcl.Block) config.Block {
	return config.Block{At: placeOf(b.DefRange), Where: map[string]config.Place{}}
}

func addPlugin(c *config.Config, b *hcl.Block, ps *config.Problems) {
	p := config.Plugin{Block: blockAt(b)}
	var version string
	p.Name, version, p.Exact = strings.Cut(b.Labels[0], "@")
	p.Version = version
	decode(b.Body, "", pluginSettings, &p, p.Where, ps)
	if p.Exact && (version == "" || p.Version != version) {
		ps.Add(p.At, "plugin %q: version = %q: expected the one in the block's name, or none", b.Labels[0], p.Version)
		return
	}
	old, ok := c.Plugin(p.Label())
	if !ok && p.Version != "" {
		old, ok = c.Plugin(p.Name + "@" + p.Version)
	}
	if ok {
		ps.Add(p.At, "plugin %q already exists at %s: give each its own name, or a version: plugin \"%s@VERSION\"", p.Label(), old.At, p.Name)
		return
	}
	c.Plugins = append(c.Plugins, p)
}

func addGroup(c *config.Config, b *hcl.Block, ps *config.Problems) {
	g := config.Group{Name: b.Labels[0], Replicas: 3, Durability: "disk", Block: blockAt(b)}
	decode(b.Body, "", groupSettings, &g, g.Where, ps)
	if old, ok := c.Group(g.Name); ok {
		ps.Add(g.At, "group %q already exists at %s: give each its own name", g.Name, old.At)
		return
	}
	c.Groups = append(c.Groups, g)
}

// decode applies the settings of a body, and of the unlabelled blocks in it. prefix is the path of
// the block that has this body, with a dot at the end. It is "" for a file and for a labelled
// block. decode returns the labelled blocks, such as groups.
func decode[T any](body hcl.Body, prefix string, all []setting[T], to *T, where map[string]config.Place, ps *config.Problems, labelled ...string) hcl.Blocks {
	schema, expected := schemaOf(prefix, all, labelled)
	content, diags := body.Content(schema)
	addDiags(ps, diags, expected)
	for _, s := range all {
		attr, ok := content.Attributes[strings.TrimPrefix(s.path, prefix)]
		if !ok || !strings.HasPrefix(s.path, prefix) {
			continue
		}
		where[s.path] = placeOf(attr.Expr.Range())
		v, diags := attr.Expr.Value(variablesFor(attr.Expr))
		addDiags(ps, diags, "")
		if diags.HasErrors() {
			continue
		}
		if err := setValue(s.into(to), v); err != nil {
			ps.Add(where[s.path], "%s %s", s.path, err)
		}
	}
	var out hcl.Blocks
	seen := map[string]hcl.Range{}
	for _, b := range content.Blocks {
		if slices.Contains(labelled, b.Type) {
			out = append(out, b)
			continue
		}
		if first, twice := seen[b.Type]; twice {
			ps.Add(placeOf(b.DefRange), "block %s already exists at %s: merge the two", b.Type, placeOf(first))
			continue
		}
		seen[b.Type] = b.DefRange
		decode(b.Body, prefix+b.Type+".", all, to, where, ps)
	}
	return out
}

// variablesFor defines ${config_dir}, so that a file can name the files beside it wherever they are copied. It returns nil
// for any other expression, and for JSON, whose strings would otherwise become templates.
func variablesFor(expr hcl.Expression) *hcl.EvalContext {
	const name = "config_dir"
	_, isHCL := expr.(hclsyntax.Expression)
	if !isHCL || !slices.ContainsFunc(expr.Variables(), func(v hcl.Traversal) bool { return v.RootName() == name }) {
		return nil
	}
	dir := filepath.Dir(expr.Range().Filename)
	if absolute, err := filepath.Abs(dir); err == nil {
		dir = absolute
	}
	return &hcl.EvalContext{Variables: map[string]cty.Value{name: cty.StringVal(dir)}}
}

// schemaOf returns the keys and blocks that are valid in a block, as a schema and as text for
// error messages. prefix is the same as in decode.
func schemaOf[T any](prefix string, all []setting[T], labelled []string) (*hcl.BodySchema, string) {
	schema := &hcl.BodySchema{}
	var words []string
	for _, s := range all {
		rest, ok := strings.CutPrefix(s.path, prefix)
		if !ok {
			continue
		}
		block, _, inBlock := strings.Cut(rest, ".")
		switch word := block + " {…}"; {
		case !inBlock:
			schema.Attributes = append(schema.Attributes, hcl.AttributeSchema{Name: rest})
			words = append(words, rest)
		case !slices.Contains(words, word):
			schema.Blocks = append(schema.Blocks, hcl.BlockHeaderSchema{Type: block})
			words = append(words, word)
		}
	}
	for _, l := range labelled {
		schema.Blocks = append(schema.Blocks, hcl.BlockHeaderSchema{Type: l, LabelNames: []string{"name"}})
		words = append(words, l+` "NAME" {…}`)
	}
	return schema, strings.Join(words, ", ")
}

// environment applies the DIARCHY_ variables. They override the settings of the files. It returns the names of no setting.
func environment(c *config.Config, src Sources, ps *config.Problems) (unknown []string) {
	values := map[string]string{}
	for _, pair := range src.Environ {
		if name, value, ok := strings.Cut(pair, "="); ok && strings.HasPrefix(name, "DIARCHY_") && !slices.Contains(src.Known, name) {
			values[name] = value
		}
	}
	for _, s := range nodeSettings {
		name := variableName(s.path)
		// Kubernetes gives a pod that lacks the label of its zone an empty variable.
		if value, ok := values[name]; ok && (value != "" || s.path != "zone") {
			override(c, s, value, config.Place{File: "environment", Name: name}, ps)
		}
		delete(values, name)
	}
	return slices.Sorted(maps.Keys(values))
}

// unknownVariables refuses a variable that was meant for a setting that nothing else gives: the node would run without its
// token, or leave its backups unencrypted. Others only get a warning, because scripts and Kubernetes use the prefix too.
func unknownVariables(c *config.Config, names []string, ps *config.Problems) {
	for _, name := range names {
		at := config.Place{File: "environment", Name: name}
		meant := slices.IndexFunc(nodeSettings, func(s setting[config.Config]) bool {
			_, isSet := c.Where[s.path]
			return !isSet && isMisspelt(name, variableName(s.path))
		})
		if meant < 0 {
			ps.Warn(at, "no setting has this name; it is ignored")
		} else {
			ps.Add(at, "no setting has this name: write %s, or remove it", variableName(nodeSettings[meant].path))
		}
	}
}

// isMisspelt reports whether two variables differ only by underscores, the word FILE, and one edit for each eight letters.
func isMisspelt(name, right string) bool {
	stem := strings.NewReplacer("DIARCHY_", "", "FILE", "", "_", "").Replace
	return levenshtein.Distance(stem(strings.ToUpper(name)), stem(right), nil) <= len(strings.TrimPrefix(right, "DIARCHY_"))/8
}

func flags(c *config.Config, flags map[string]string, ps *config.Problems) {
	for _, s := range nodeSettings {
		if value, ok := flags[flagName(s.path)]; ok {
			override(c, s, value, config.Place{File: "flag", Name: "--" + flagName(s.path)}, ps)
		}
	}
}

func override(c *config.Config, s setting[config.Config], value string, at config.Place, ps *config.Problems) {
	c.Where[s.path] = at
	c.Secrets.Add(value)
	if err := setText(s.into(c), value); err != nil {
		ps.Add(at, "%s", err)
	}
}
