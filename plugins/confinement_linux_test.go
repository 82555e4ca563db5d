package plugins_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/plugins"
)

func confined(t *testing.T, name string) plugins.Spec {
	if err := plugins.CheckConfinement(); errors.Is(err, plugins.ErrCannotConfine) {
		t.Skip(err)
	}
	s := role(t, name)
	s.Confinement = new(plugins.Confinement)
	return s
}

func openIn(ctx context.Context, t *testing.T, f fsm.Factory) fsm.Machine {
	t.Helper()
	m, err := f(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	if _, err := m.Open(ctx); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestConfinedPluginReachesOnlyItsDirectories(t *testing.T) {
	for _, user := range []string{"", "nobody"} {
		t.Run("user "+user, func(t *testing.T) {
			if user != "" && os.Geteuid() != 0 {
				t.Skip("only root can change the user")
			}
			s, base := confined(t, "probe"), runDir(t)
			s.User, s.Limits.OpenFiles, s.Confinement.Read = user, 64, []string{base}
			if !race.Enabled { // whose runtime maps too much
				s.Limits.MemoryBytes = 512 << 20
			}
			s.Confinement.Hide = []string{base + "/data"}
			if err := errors.Join(os.Chmod(base, 0o755), os.MkdirAll(base+"/data/a", 0o755), os.Mkdir(base+"/data/b", 0o755), os.Mkdir(base+"/data/c", 0o755)); err != nil {
				t.Fatal(err)
			}
			_, factory := factoryWith(t, plugins.Options{RunDir: base + "/run", Specs: []plugins.Spec{s}})
			a := openIn(fsm.WithDir(t.Context(), base+"/data/a"), t, factory)
			b := openIn(fsm.WithDir(t.Context(), base+"/data/b"), t, factory)
			heir := openIn(fsm.WithPredecessorDir(fsm.WithDir(t.Context(), base+"/data/c"), base+"/data/a"), t, factory)
			query(t, a, "note of a")
			_, temp, _ := strings.Cut(query(t, a, "env"), "TMPDIR=")
			temp, _, _ = strings.Cut(temp, "\n")
			for _, path := range []string{base + "/data/a", temp} {
				query(t, a, "list "+path)
				if _, err := b.Query(t.Context(), fsm.Query{Data: []byte("list " + path)}); !strings.Contains(fmt.Sprint(err), "permission denied") {
					t.Errorf("another plugin lists %s: %v", path, err)
				}
			}
			if err := os.Rename(base+"/data/a", base+"/data/passed"); err != nil {
				t.Fatal(err)
			}
			if got := query(t, heir, "list "+base+"/data/passed"); got != "note" {
				t.Errorf("the predecessor's directory has %q", got)
			}
			if got := query(t, b, "limits"); !strings.HasSuffix(got, ", 64 files") || user != "" && strings.HasPrefix(got, "user 0,") {
				t.Errorf("it runs with: %s", got)
			}
		})
	}
}

func TestConfinedPluginNeedsItsDirectoryAtTheStart(t *testing.T) {
	_, factory := factoryOf(t, confined(t, "probe"))
	m, err := factory(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if _, err := m.Open(fsm.WithDir(t.Context(), t.TempDir())); !strings.Contains(fmt.Sprint(err), "give fsm.WithDir to its factory") {
		t.Error(err)
	}
}

// Only the main thread has the signal, and init functions run on it.
func init() {
	if os.Getenv("REPORT_DEATH_SIGNAL") != "" {
		var signal int32
		_, _, _ = unix.RawSyscall(unix.SYS_PRCTL, unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&signal)), 0)
		_ = os.Setenv("REPORT_DEATH_SIGNAL", unix.Signal(signal).String())
	}
}

// The kernel forgets the signal when a process changes its user.
func TestConfinedPluginEndsWithItsHost(t *testing.T) {
	s := confined(t, "probe")
	if os.Geteuid() == 0 {
		s.User = "nobody"
	}
	base := runDir(t)
	if err := os.Chmod(base, 0o711); err != nil {
		t.Fatal(err)
	}
	s.Env = append(s.Env, "REPORT_DEATH_SIGNAL=1")
	_, factory := factoryWith(t, plugins.Options{RunDir: base + "/run", Specs: []plugins.Spec{s}})
	if env := query(t, open(t, factory), "env"); !slices.Contains(strings.Split(env, "\n"), "REPORT_DEATH_SIGNAL=killed") {
		t.Errorf("its environment:\n%s", env)
	}
}

func TestPythonPathsOfAVirtualEnvironment_python(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.Command("python3", "-m", "venv", "--without-pip", dir+"/venv").CombinedOutput(); err != nil {
		t.Skipf("%v: %s", err, out)
	}
	packages, _ := filepath.Glob(dir + "/venv/lib/*/site-packages")
	if err := errors.Join(os.Mkdir(dir+"/linked", 0o700), os.WriteFile(packages[0]+"/a.pth", []byte(dir+"/linked\nimport sys; print('/noise', flush=True)\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	paths, err := plugins.PythonPaths(t.Context(), plugins.Spec{Interpreter: []string{dir + "/venv/bin/python"}, Env: []string{"PYTHONPATH=" + dir + "/named"}})
	for _, want := range []string{packages[0], dir + "/venv/pyvenv.cfg", dir + "/linked", dir + "/named"} {
		if !slices.Contains(paths, want) {
			t.Errorf("%q lack %s: %v", paths, want, err)
		}
	}
	if cwd, _ := os.Getwd(); slices.ContainsFunc(paths, func(p string) bool { return p == "" || p == cwd || strings.Contains(p, "/noise") }) {
		t.Errorf("too many: %q", paths)
	}
}
