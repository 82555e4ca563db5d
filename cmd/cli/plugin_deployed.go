package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
	"github.com/diarchy/diarchy/plugins"
)

// This file has signed builds outside a cluster: how they are written, fetched and run.

const pluginSignLong = `Build a state machine as 'diarchy deploy' does, sign it, and write it to a file. This needs no
cluster. 'diarchy deploy FILE' then ships exactly these bytes to any cluster whose nodes allow
the key, and needs no key itself.

PATH is a project in Go, Python or TypeScript, or a built file. A project in Go is compiled for
Linux on this computer's processor, or for each --system.

The state machine first runs its example commands on this computer, unless --skip-verify is given.
It is not signed if they show that it is not deterministic, or that a rejected command changes
its state. If they cannot run here, the command says so and goes on.`

func pluginSignCommand() *cobra.Command {
	var build buildFlags
	var key, out string
	cmd := &cobra.Command{
		Use: "sign PATH --key KEY --out FILE", Short: "Build and sign a state machine, for a later deploy", Long: pluginSignLong,
		Example: "  diarchy plugin sign . --key ~/.ssh/id_ed25519 --out orders.build", Args: exactly("PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkBuildFile(cmd, out); err != nil {
				return err
			}
			if isSignedBuild(args[0]) {
				return usagef("%s is signed already: sign its project, or see --sign-again in 'diarchy deploy --help'", args[0])
			}
			if err := checkBuildable(args[0]); err != nil {
				return err
			}
			sign, err := signerOf(cmd, key)
			if err != nil {
				return err
			}
			var systems []string
			if len(build.systems) == 0 {
				systems = []string{"linux/" + runtime.GOARCH}
			}
			built, err := build.make(cmd.Context(), args[0], systems, func(format string, args ...any) {
				fmt.Fprintln(cmd.ErrOrStderr(), display.Cell(fmt.Sprintf(format, args...)))
			})
			if err != nil {
				return err
			}
			b, err := built.signedBy(sign)
			if err != nil {
				return err
			}
			return saveBuild(cmd, b.bundle(), out)
		},
	}
	build.add(cmd)
	cmd.Flag("system").Usage = "build a project in Go for this system, such as linux/arm64; may be repeated"
	cmd.Flags().StringVar(&key, "key", "", keyUsage)
	cmd.Flags().StringVar(&out, "out", "", "the file to write")
	return cmd
}

func pluginFetchCommand() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use: "fetch GROUP [BUILD] --out FILE", Short: "Download a group's signed build, to deploy it elsewhere",
		Long: "Write the build that a group runs to a file, with its signature. BUILD names another one of\n" +
			"'diarchy deploy --history'. This needs only read access to the group, and runs nothing.\n" +
			"'diarchy deploy FILE' ships the file to another group or cluster, without a key.",
		Example: "  diarchy plugin fetch orders --out orders.build", Args: between([]string{"GROUP"}, []string{"BUILD"}),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkBuildFile(cmd, out); err != nil {
				return err
			}
			return follow(cmd, func(ctx context.Context, t *target) error {
				b, err := t.fetchBuild(ctx, args[0], strings.Join(args[1:], ""))
				if err != nil {
					return err
				}
				return saveBuild(cmd, b, out)
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the file to write")
	return targetFlags(cmd)
}

// A signedBuild is a bundle in memory.
type signedBuild struct {
	programs.Head
	content []byte
}

func (b signedBuild) bundle() programs.Bundle {
	return programs.Bundle{Head: b.Head, Content: bytes.NewReader(b.content)}
}

// isSignedBuild reports whether a file begins like a bundle, with a line of JSON about a build. No program does.
func isSignedBuild(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	start, _ := io.ReadAll(io.LimitReader(f, 16<<10))
	line, _, _ := bytes.Cut(start, []byte("\n"))
	return bytes.HasPrefix(line, []byte("{")) && bytes.Contains(line, []byte(`"language"`))
}

// readSignedBuild checks a file's signature and checksums. Whether its key is allowed is for the nodes to say.
func readSignedBuild(path string) (signedBuild, error) {
	f, err := os.Open(path)
	if err != nil {
		return signedBuild{}, err
	}
	defer f.Close()
	var content bytes.Buffer
	b, err := programs.Read(f)
	if err == nil {
		b.Content = io.TeeReader(b.Content, &content)
		_, err = b.WriteTo(io.Discard)
	}
	if err != nil {
		return signedBuild{}, fmt.Errorf("%s is corrupt: %s; nothing was changed: sign or fetch the build again", path, err)
	}
	return signedBuild{b.Head, content.Bytes()}, nil
}

// checkBuildFile lets --out replace only an earlier build or an empty file, and never a key or a source file.
func checkBuildFile(cmd *cobra.Command, out string) error {
	if out == "" {
		return usagef("'%s' needs --out FILE", cmd.CommandPath())
	}
	info, err := os.Lstat(out)
	if err == nil && (!info.Mode().IsRegular() || info.Size() > 0 && !isSignedBuild(out)) {
		return usagef("--out %s exists and is not a signed build, so it is not overwritten: choose another name", out)
	}
	if info, err := os.Stat(filepath.Dir(out)); err != nil || !info.IsDir() {
		return usagef("--out %s: there is no directory %s", out, filepath.Dir(out))
	}
	return nil
}

// saveBuild writes a file that appears only if it is whole, and its checksums are right.
func saveBuild(cmd *cobra.Command, b programs.Bundle, out string) error {
	f, err := os.CreateTemp(filepath.Dir(out), ".diarchy-*.partial")
	if err != nil {
		return fmt.Errorf("%s was not written: %w", out, err)
	}
	defer os.Remove(f.Name())
	_, err = b.WriteTo(f)
	if err = cmp.Or(err, f.Chmod(0o644), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), out)
	}
	if err != nil {
		return fmt.Errorf("%s was not written: %w", out, err)
	}
	return done(cmd, map[string]any{"file": out, "machine": b.Machine(), "key": b.Key(), "systems": b.Systems(), "bytes": b.Bytes()},
		"%s has %s (%s, for %s), signed by %s", out, buildName(b.Machine()), bytesText(b.Bytes()), strings.Join(b.Systems(), ", "), b.Key())
}

// deployedSpec fetches deployed:GROUP, or deployed:GROUP/BUILD, into a directory. The cluster is not trusted:
// the user's own file of signers must allow the program.
func (f *pluginFlags) deployedSpec(ctx context.Context, path, dir string) (s plugins.Spec, err error) {
	if f.signers == "" {
		return s, usagef("%s runs code from the cluster on this computer: name the keys that you trust with --signers FILE", path)
	}
	signers, err := programs.ReadSigners(f.signers)
	if err != nil {
		return s, fmt.Errorf("--signers: %w", err)
	}
	b, err := f.fetch(ctx, path)
	if err != nil {
		return s, err
	}
	if err := signers.Check(b.Head); err != nil {
		return s, fmt.Errorf("%s was not run: %w", b.Machine(), err)
	}
	file, _, err := b.FileFor(programs.ThisSystem)
	if err != nil {
		return s, err
	}
	s = plugins.Spec{Name: b.Name, Path: filepath.Join(dir, b.Name), SHA256: file.SHA256}
	if s.Interpreter, err = interpreterFor(ctx, b.Language); err != nil {
		return s, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return s, err
	}
	out, err := os.OpenFile(s.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return s, err
	}
	return s, errors.Join(b.Extract(out, programs.ThisSystem), out.Close())
}

func (f *pluginFlags) fetch(ctx context.Context, path string) (b programs.Bundle, err error) {
	group, build, named := strings.Cut(strings.TrimPrefix(path, service.DeployedPrefix), "/")
	if f.archived != nil && named && group == f.archived.Name {
		return archivedProgram(ctx, f.archived, machineOfBuild(build))
	}
	t, err := targetOf(f.cmd)
	if err != nil {
		return b, err
	}
	defer t.Close()
	if err := t.connect(ctx, f.cmd); err != nil {
		return b, err
	}
	if named {
		return t.fetchProgram(ctx, group, machineOfBuild(build))
	}
	return t.fetchBuild(ctx, group, "")
}

// fetchBuild returns a group's build. For "", it is the one that the group runs.
func (t *target) fetchBuild(ctx context.Context, group, build string) (programs.Bundle, error) {
	if build == "" {
		asking, cancel := context.WithTimeout(ctx, t.timeout)
		defer cancel()
		list, err := t.Group(group).Programs(asking)
		if err != nil {
			return programs.Bundle{}, err
		}
		if build = list.Machine; !service.IsDeployed(build) {
			return programs.Bundle{}, fmt.Errorf("there is no group %s that runs a deployed program", group)
		}
	}
	return t.fetchProgram(ctx, group, machineOfBuild(build))
}

// fetchProgram returns a bundle whose head is that of the machine, whatever the node sends.
func (t *target) fetchProgram(ctx context.Context, group, machine string) (programs.Bundle, error) {
	var got boundedBuffer
	if err := t.getProgram(ctx, group, machine, &got); err != nil {
		return programs.Bundle{}, err
	}
	return programs.ReadMachine(bytes.NewReader(got), machine)
}

// A boundedBuffer has room for one bundle.
type boundedBuffer []byte

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(*b) > programs.BytesMax+1<<20 {
		return 0, errors.New("it is longer than any program")
	}
	*b = append(*b, p...)
	return len(p), nil
}
