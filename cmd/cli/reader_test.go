//go:build unix

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A reader follows a page of the manual in one language. The first line of a fenced block says what to do with it:
//
//	console            run each command after "$ ", and expect the lines below it, in which "…" stands for any text
//	console LANGUAGE   the same, in that language only
//	diff FILE          change the file; "@@" separates the changes
//	KIND FILE          write the file
//
// It leaves out other blocks, and the files of other languages. A command must fail if its output begins with "Error" or has
// "FAIL". 'diarchy dev' runs until the next heading, and a command with "&" until the test ends.
type reader struct {
	t        *testing.T
	language string
	tmp      string
	dir      string   // the shell's working directory
	env      []string // and its variables

	dev           *started
	devAddr       string
	beforeDevEnds func()
}

var (
	// chosenPython is read before TestMain clears the environment.
	chosenPython = os.Getenv("DIARCHY_PYTHON")

	languageOfFile = map[string]string{".go": "go", ".py": "python", ".ts": "typescript"}
	headingOrBlock = regexp.MustCompile("(?ms)^## |^```(\\w*) ?(\\S*)\n(.*?)^```")
	commandLine    = regexp.MustCompile(`^(?:.*\\\n)*.*`)
	inBackground   = regexp.MustCompile(` &( done)?$`)
)

func newReader(t *testing.T, language string) *reader {
	tmp := tempHere(t)
	r := &reader{t: t, language: language, tmp: tmp, dir: tmp}
	r.env = append(os.Environ(), "PATH="+tmp+":"+filepath.Dir(binary)+":"+os.Getenv("PATH"), "TMPDIR="+tmp,
		"GOPROXY=off", "npm_config_offline=true", "no_proxy=*")
	switch language {
	case "python":
		python, err := exec.Command(cmp.Or(chosenPython, "/usr/bin/python3"), "-c", "import grpc, google.protobuf, sys; print(sys.executable)").Output()
		if err != nil && chosenPython == "" {
			t.Skipf("needs Debian's python3-grpcio and python3-protobuf, or DIARCHY_PYTHON: %v", err)
		}
		r.check(err)
		executable(t, tmp+"/python3", fmt.Sprintf(`exec '%s' "$@"`, strings.TrimSpace(string(python))))
	case "typescript":
		modules, _ := filepath.Abs("../../sdks/typescript/node_modules")
		if _, err := os.Stat(modules); err != nil {
			t.Skip("run 'make tools-typescript'")
		}
		r.check(os.Symlink(modules, tmp+"/node_modules"))
	}
	return r
}

func (r *reader) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// newProject makes a project, and enters it.
func (r *reader) newProject(name string) {
	r.run(fmt.Sprintf("diarchy plugin new %s --lang %s && cd %[1]s", name, r.language), "")
	if r.language == "typescript" {
		r.run("npm install", "")
	}
}

func (r *reader) follow(page string) {
	r.t.Helper()
	commands := 0
	for _, block := range headingOrBlock.FindAllStringSubmatch(page, -1) {
		kind, name, text := block[1], block[2], block[3]
		switch {
		case block[0] == "## ":
			r.endDev()
		case kind == "console" && cmp.Or(name, r.language) == r.language:
			for _, step := range strings.Split("\n"+text, "\n$ ")[1:] {
				command := commandLine.FindString(step)
				r.run(command, strings.Trim(step[len(command):], "\n"))
				commands++
			}
		case kind == "console" || name == "" || cmp.Or(languageOfFile[filepath.Ext(name)], r.language) != r.language:
		case kind == "diff":
			r.change(name, text)
		default:
			if r.dev != nil {
				text = strings.ReplaceAll(text, "127.0.0.1:7960", r.devAddr)
			}
			r.check(os.MkdirAll(filepath.Dir(filepath.Join(r.dir, name)), 0o700))
			write(r.t, filepath.Join(r.dir, name), text)
		}
	}
	if r.endDev(); commands == 0 {
		r.t.Error("the page has no commands: its format may have changed")
	}
}

func (r *reader) run(command, output string) {
	r.t.Helper()
	// The lines must come in their order, but others may be between them.
	want := "(?m)^" + strings.NewReplacer("…", ".*", "\n", `\n(?:.*\n)*`).Replace(regexp.QuoteMeta(output)) + "$"
	if output == "" {
		want = ""
	}
	switch {
	case command == "npm install": // without a registry: the project finds the repository's packages in the directory above it
		r.check(errors.Join(os.Mkdir(r.dir+"/node_modules", 0o700), os.Symlink("../diarchy", r.dir+"/node_modules/diarchy")))
	case strings.HasPrefix(command, "diarchy dev"):
		r.dev = r.start("exec " + command + " --any-ports")
		r.devAddr = r.dev.await(r.t, `DIARCHY_ADDR=([\d.:]+)[\s,]`)[1]
		r.env = append(r.env, "DIARCHY_ADDR="+r.devAddr)
	case inBackground.MatchString(command):
		r.start(command+"\nwait").await(r.t, want)
	default:
		var out []byte
		var err error
		eventually.NoError(r.t, "the continuous backup has caught up", func() error { // until then, a reader repeats the command
			if out, err = r.execute(command); err != nil && strings.Contains(string(out), "the continuous backup") {
				return errors.New(string(out))
			}
			return nil
		})
		if fails := strings.HasPrefix(output, "Error") || strings.Contains(output, "FAIL"); err != nil != fails || !regexp.MustCompile(want).Match(out) {
			r.t.Fatalf("%s: %v\n%s\nthe page says\n%s", command, err, out, output)
		}
	}
}

func (r *reader) shell(lines string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", lines)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = r.dir, r.env, &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// execute runs a command to its end, and keeps the directory and the variables that it leaves.
func (r *reader) execute(command string) ([]byte, error) {
	left := filepath.Join(r.tmp, "variables")
	out, failure := r.shell(fmt.Sprintf("set -a; trap 'env -0 >%s' EXIT\n%s", left, command)).CombinedOutput()
	r.env = strings.Split(strings.TrimSuffix(readAll(r.t, left), "\x00"), "\x00")
	for _, variable := range r.env {
		if dir, ok := strings.CutPrefix(variable, "PWD="); ok {
			r.dir = dir
		}
	}
	return out, failure
}

// start runs a command beside the following ones.
func (r *reader) start(command string) *started {
	job := startCommand(r.t, r.shell(command))
	r.t.Cleanup(func() {
		_ = offspring.SignalGroup(job.cmd.Process.Pid, syscall.SIGKILL) // fails if it has ended
		job.wait(r.t)
	})
	return job
}

func (r *reader) endDev() {
	if r.dev == nil {
		return
	}
	if r.beforeDevEnds != nil {
		r.beforeDevEnds()
	}
	_ = r.dev.cmd.Process.Signal(syscall.SIGINT)
	r.dev.wait(r.t)
	r.dev = nil
	r.run("unset DIARCHY_ADDR", "")
}

func (r *reader) change(name, diff string) {
	r.t.Helper()
	file := filepath.Join(r.dir, name)
	text := readAll(r.t, file)
	for hunk := range strings.SplitSeq(diff, "@@\n") {
		var before, after string
		for line := range strings.Lines(hunk) {
			if line[0] != '+' {
				before += line[1:]
			}
			if line[0] != '-' {
				after += line[1:]
			}
		}
		if n := strings.Count(text, before); n != 1 {
			r.t.Fatalf("%s has these lines %d times:\n%s", name, n, before)
		}
		text = strings.Replace(text, before, after, 1)
	}
	write(r.t, file, text)
}
