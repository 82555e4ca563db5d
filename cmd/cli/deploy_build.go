package cli

import (
	"bytes"
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"github.com/diarchy/diarchy/cmd/cli/internal/preflight"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/app/library"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/base/system/shebang"
	"github.com/diarchy/diarchy/sdks/python"
	"github.com/diarchy/diarchy/sdks/typescript"
)

// buildFlags say what 'deploy' builds.
type buildFlags struct {
	name, version string
	systems       []string
	skipVerify    bool
}

func (f *buildFlags) add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.name, "name", "", "the program's name in the signers file (default: that of the project, its main package in Go, or the file)")
	fs.StringVar(&f.version, "version", "", "the version in the build's name (default: the one in the project's source)")
	fs.StringSliceVar(&f.systems, "system", nil, "also build a project in Go for this system, such as linux/arm64; may be repeated")
	fs.BoolVar(&f.skipVerify, "skip-verify", false, "do not run the state machine's examples on this computer before the build is signed")
}

// A builder collects the files of a build.
type builder struct {
	unsigned
	say func(format string, args ...any)
}

func (b *builder) add(system string, program []byte) {
	b.Files, b.content = append(b.Files, programs.FileOf(system, program)), append(b.content, program...)
}

// An unsigned is a build with its files, one after the other.
type unsigned struct {
	programs.Build
	content []byte
	// dirName is the name that earlier releases gave the build, after its project's directory. It is "" if that is Name.
	dirName string
}

func (u *unsigned) signedBy(sign signFunc) (signedBuild, error) {
	head, err := sign(u.Build)
	return signedBuild{head, u.content}, err
}

// nativeMagic are the beginnings of ELF, PE and Mach-O files.
var nativeMagic = []string{"\x7fELF", "MZ", "\xcf\xfa\xed\xfe", "\xca\xfe\xba\xbe"}

// checkBuildable says why a path is neither a project nor a program. It comes before the search for a key, because the user
// may have meant a signed build, which needs none.
func checkBuildable(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist: expected a signed build, an executable or a project", path)
	} else if err != nil {
		return err
	}
	if info.IsDir() {
		entries, err := os.ReadDir(path)
		_, isInterpreted := languageOf(path)
		if err == nil && !isInterpreted && !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) == ".go" }) {
			return usagef("%s has no machine.py, no machine.ts and no file in Go: expected a project, or a built file", path)
		}
		return err
	}
	if !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	program, err := os.ReadFile(path)
	switch {
	case err != nil:
		return err
	case slices.Contains(python.Contents(program), "machine.py"), len(typescript.Contents(program)) > 0:
	case slices.Contains([]string{".go", ".py", ".ts"}, filepath.Ext(path)):
		return usagef("%s is source code: deploy its project, %s", path, filepath.Dir(path))
	case shebang.Of(path).Interpreter != "":
		return usagef("%s is a script: expected its project, a file of 'diarchy plugin build', or a native program", path)
	case len(program) == 0:
		return fmt.Errorf("%s is empty: expected a signed build, an executable or a project", path)
	case slices.ContainsFunc(nativeMagic, func(magic string) bool { return bytes.HasPrefix(program, []byte(magic)) }):
	case info.Mode()&0o111 == 0: // otherwise the nodes' kernel may know its format
		return fmt.Errorf("%s is neither a signed build, nor an executable, nor a project: if it is an archive, extract it first", path)
	}
	return nil
}

// make builds what is at a path, and verifies it. Equal sources and tools give an equal build, in any directory.
func (f *buildFlags) make(ctx context.Context, path string, systems []string, say func(string, ...any)) (*unsigned, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	systems = slices.Compact(slices.Sorted(slices.Values(slices.Concat(systems, f.systems))))
	b := &builder{say: say}
	b.Build = programs.Build{Name: filepath.Base(path), Language: programs.Native}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	language, isInterpreted := languageOf(path)
	if info.IsDir() && !isInterpreted { // before libraryWarning, which takes a corrupt archive for an old one
		if warning, err := library.Unpack(path); err != nil {
			return nil, err
		} else if warning != "" {
			say("%s", warning)
		}
	}
	if warning := libraryWarning(path); warning != "" {
		say("%s", warning)
	}
	switch {
	case len(systems) == 0:
		err = errors.New("no node takes deployed programs: set deploy.signers_file in their configuration (docs/developing/deploying.md)")
	case len(f.systems) > 0 && (isInterpreted || !info.IsDir()):
		err = usagef("--system is for a project in Go, and %s is none", path)
	case !info.IsDir():
		err = b.takeFile(path, systems)
	case isInterpreted:
		err = b.pack(ctx, path, language)
	default:
		err = b.compile(ctx, path, systems)
	}
	b.Name, b.Version = cmp.Or(f.name, pluginName(b.Name)), cmp.Or(f.version, b.Version)
	if f.name != "" || b.dirName == b.Name {
		b.dirName = ""
	}
	if err == nil && !f.skipVerify {
		err = preflight.Check{Build: b.Build, Content: b.content, Source: shellQuoted(path), Interpreter: interpreterFor, Say: say}.Run(ctx)
	}
	return &b.unsigned, err
}

// pack names the usual interpreter in the program, which nodes ignore, so that this computer's leaves no trace.
func (b *builder) pack(ctx context.Context, dir string, language interpreted) error {
	source, err := os.ReadFile(filepath.Join(dir, language.source))
	if err != nil {
		return err
	}
	b.Name, b.Version, b.Language = language.projectName(dir), versionIn(source), language.name
	b.say("packing %s", dir)
	var program []byte
	var libraries python.Libraries
	if b.Language == programs.Python {
		program, libraries, err = python.PackWithLibraries(ctx, dir, programs.UsualPython)
	} else {
		program, err = typescript.Pack(ctx, dir, programs.UsualNode)
	}
	if len(libraries.Pure) > 0 {
		b.say("with the libraries %s", strings.Join(libraries.Pure, ", "))
	}
	if len(libraries.Native) > 0 {
		b.say("not packed, because they have machine code; the Python of each node must have: %s", strings.Join(libraries.Native, ", "))
	}
	b.add(programs.AnySystem, program)
	return err
}

func (b *builder) compile(ctx context.Context, dir string, systems []string) error {
	b.Version, b.dirName = versionInGo(dir), pluginName(dir)
	temp, err := os.MkdirTemp("", "diarchy-deploy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	env, release, err := library.GoEnv(ctx, dir)
	if err != nil {
		return err
	}
	defer release()
	for _, system := range systems {
		b.say("building %s for %s", dir, system)
		goos, goarch, _ := strings.Cut(system, "/")
		out := filepath.Join(temp, "program")
		build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-o", out, ".")
		build.Dir, build.Env = dir, slices.Concat(env, []string{"GOOS=" + goos, "GOARCH=" + goarch, "CGO_ENABLED=" + cmp.Or(os.Getenv("CGO_ENABLED"), "0")})
		if said, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("build the Go program in %s for %s: %w\n%s%s", dir, system, err, bytes.TrimSpace(said), library.Advice(dir))
		}
		program, err := os.ReadFile(out)
		if err != nil {
			return err
		}
		info, err := buildinfo.Read(bytes.NewReader(program))
		if err != nil {
			return usagef("%s is not a main package: name the directory that has the function main", dir)
		}
		b.Name = nameInGo(info.Path)
		b.add(system, program)
	}
	return nil
}

// nameInGo returns the last element of a main package's import path, without a major version such as /v2.
func nameInGo(importPath string) string {
	if prefix, major, ok := module.SplitPathVersion(importPath); ok && strings.HasPrefix(major, "/") {
		importPath = prefix
	}
	return importPath[strings.LastIndex(importPath, "/")+1:]
}

var versionField = regexp.MustCompile(`(?:fsm\.Opened|sqlite\.TypedConfig|(?:sqlite|typed)\.Config\[[^{]*\])\{[^}]*?\bVersion:\s*"([A-Za-z0-9][A-Za-z0-9._-]{0,63})"`)

// versionInGo returns the version that a machine's Open or its Config gives as a literal, or "". It looks in a project's
// main package, and in the directories just below it.
func versionInGo(dir string) string {
	for _, file := range append(glob.In(dir, "*.go"), glob.In(dir, "*/*.go")...) {
		source, _ := os.ReadFile(file) // the compiler says why not
		if m := versionField.FindSubmatch(source); m != nil && !strings.HasSuffix(file, "_test.go") {
			return string(m[1])
		}
	}
	return ""
}

// takeFile takes a program of 'plugin build', or a native one. Only one in Go says for which system it is.
func (b *builder) takeFile(path string, systems []string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	system := programs.AnySystem
	switch info, err := buildinfo.Read(bytes.NewReader(program)); {
	case err == nil:
		settings := map[string]string{}
		for _, s := range info.Settings {
			settings[s.Key] = s.Value
		}
		system = settings["GOOS"] + "/" + settings["GOARCH"]
	case slices.Contains(python.Contents(program), "machine.py"):
		b.Language = programs.Python
	case len(typescript.Contents(program)) > 0:
		b.Language = programs.TypeScript
	case len(systems) > 1:
		return fmt.Errorf("%s does not say for which of %s it is built", path, strings.Join(systems, ", "))
	default:
		system = systems[0]
	}
	b.add(system, program)
	return nil
}
