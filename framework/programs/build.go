package programs

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// The languages. The node chooses the interpreter, and a native program has none.
const (
	Native     = "native"
	Python     = "python"
	TypeScript = "typescript"
)

// Where the interpreters usually are.
const (
	UsualPython = "/usr/bin/python3"
	UsualNode   = "/usr/bin/node"
)

// Command returns what comes before a program's path in the command that runs it.
func Command(language, interpreter string) []string {
	if language == TypeScript {
		return []string{interpreter, "--enable-source-maps"}
	}
	return []string{interpreter}
}

const (
	// AnySystem is the system of a file that an interpreter runs.
	AnySystem = "any"
	// ThisSystem is that of the running program.
	ThisSystem = runtime.GOOS + "/" + runtime.GOARCH

	// BytesMax limits the files of one build together.
	BytesMax = 256 << 20
	filesMax = 16
)

// A Build is one version of a machine's program, for one or more kinds of systems.
type Build struct {
	// Name is the principal in the file of signers. Version is for people, and may be empty.
	Name     string `json:"name"`
	Version  string `json:"version"`
	Language string `json:"language"`
	// Files are sorted by System.
	Files []File `json:"files"`
}

// A File is the program for one kind of system, such as linux/amd64.
type File struct {
	System string `json:"system"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// FileOf describes a program.
func FileOf(system string, program []byte) File {
	return File{System: system, Bytes: int64(len(program)), SHA256: fmt.Sprintf("%x", sha256.Sum256(program))}
}

var (
	label    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
	system   = regexp.MustCompile(`^[a-z0-9]{1,16}/[a-z0-9]{1,16}$`)
	checksum = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// Check refuses all but one spelling of each build. No field of a valid build has a space or a newline, so
// two builds never have the same statement.
func (b Build) Check() error {
	const form = "expected 1 to 64 letters, digits, '.', '_' or '-', beginning with a letter or digit"
	switch {
	case !label.MatchString(b.Name):
		return engine.ErrInvalid.Because("the program's name %.80q: %s", b.Name, form)
	case b.Version != "" && !label.MatchString(b.Version):
		return engine.ErrInvalid.Because("the program's version %.80q: %s", b.Version, form)
	case !slices.Contains([]string{Native, Python, TypeScript}, b.Language):
		return engine.ErrInvalid.Because("the program's language %.80q: expected %s, %s or %s", b.Language, Native, Python, TypeScript)
	case len(b.Files) == 0 || len(b.Files) > filesMax:
		return engine.ErrInvalid.Because("a build has 1 to %d files, not %d", filesMax, len(b.Files))
	}
	left := int64(BytesMax)
	for i, f := range b.Files {
		switch {
		case b.Language == Native && !system.MatchString(f.System), b.Language != Native && f.System != AnySystem:
			return engine.ErrInvalid.Because("the system %.80q: expected one such as linux/amd64 for a native program, and otherwise %q", f.System, AnySystem)
		case i > 0 && f.System <= b.Files[i-1].System:
			return engine.ErrInvalid.Because("a build has one file for each system, in the order of their names")
		case !checksum.MatchString(f.SHA256) || f.Bytes <= 0:
			return engine.ErrInvalid.Because("the file for %s needs a size, and a SHA-256 in 64 lowercase hexadecimal digits", f.System)
		case f.Bytes > left:
			return engine.ErrTooLarge.Because("the files of a build may have %d MiB together", BytesMax>>20)
		}
		left -= f.Bytes
	}
	return nil
}

// Statement returns the text that is signed. It is only ever written, never parsed.
func (b Build) Statement() []byte {
	text := fmt.Appendf(nil, "diarchy program 1\nname %s\nversion %s\nlanguage %s\n", b.Name, b.Version, b.Language)
	for _, f := range b.Files {
		text = fmt.Appendf(text, "file %s %d %s\n", f.System, f.Bytes, f.SHA256)
	}
	return text
}

// Machine returns the build's name as in GroupSpec.Machine: deployed:NAME@VERSION+CHECKSUM. The checksum has 128
// bits, so that not even an author can make two builds with one name.
func (b Build) Machine() string {
	name, sum := b.Name, sha256.Sum256(b.Statement())
	if b.Version != "" {
		name += "@" + b.Version
	}
	return fmt.Sprintf("%s%s+%x", service.DeployedPrefix, name, sum[:16])
}

// NameOf returns the name of any kind of machine, without its kind, version and checksum: "orders" for plugin:orders@2.
func NameOf(machine string) string {
	name := machine[strings.Index(machine, ":")+1:]
	return name[:strings.IndexAny(name+"@", "@+")]
}

// Bytes returns the size of all files.
func (b Build) Bytes() (n int64) {
	for _, f := range b.Files {
		n += f.Bytes
	}
	return n
}

// Systems returns the systems of the files.
func (b Build) Systems() (systems []string) {
	for _, f := range b.Files {
		systems = append(systems, f.System)
	}
	return systems
}

// FileFor returns the file that runs on a system, and how many bytes of other files come before it.
func (b Build) FileFor(system string) (_ File, offset int64, _ error) {
	for _, f := range b.Files {
		if f.System == system || f.System == AnySystem {
			return f, offset, nil
		}
		offset += f.Bytes
	}
	return File{}, 0, engine.ErrInvalid.Because("%s is built for %v, and this is %s: deploy it with --system %[3]s", b.Machine(), b.Systems(), system)
}
