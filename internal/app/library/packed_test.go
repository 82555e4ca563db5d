package library

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
)

func sourceWith(text string) fstest.MapFS {
	return filesOf("go.mod", "module "+module+"\ngo 1.26.0\nrequire a.io/new v1.2.0\n", "go.sum", "new\n", "fsm/a.go", text)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func unpackQuietly(t *testing.T, project string) {
	t.Helper()
	if warning, err := Unpack(project); warning != "" || err != nil {
		t.Fatal(warning, err)
	}
}

// cloneWith returns a project as Git checks it out, and the directory that its go.mod names.
func cloneWith(t *testing.T, source fstest.MapFS) (project, unpacked string) {
	a, err := ArchiveOf(source)
	check(t, err)
	project = projectWith(t, "go.mod", "module m\nreplace "+module+" => "+a.Dir()+"\n", ArchiveName, string(a.Bytes()), "cmd/m/main.go", "")
	return project, filepath.Join(project, a.Dir())
}

func expectFile(t *testing.T, name, want string) {
	t.Helper()
	if got, err := os.ReadFile(name); err != nil || !strings.Contains(string(got), want) {
		t.Errorf("%s lacks %q: %s (%v)", name, want, got, err)
	}
}

func TestCloneIsUnpackedWithoutAnUpgrade(t *testing.T) {
	project, unpacked := cloneWith(t, sourceWith("old"))
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			if _, err := Unpack(project + "/cmd/m"); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	expectFile(t, unpacked+"/fsm/a.go", "old")
	expectFile(t, project+"/.diarchy/.gitignore", "*")
	if PackedIn(project, sourceWith("new")).IsCurrent() || !PackedIn(project, sourceWith("old")).IsCurrent() {
		t.Error("the archive is compared wrongly")
	}
}

func TestTarUnpacksTheSame(t *testing.T) {
	project, unpacked := cloneWith(t, sourceWith("a"))
	tar := exec.Command("tar", "-xzf", ArchiveName)
	tar.Dir = project
	check(t, tar.Run())
	if a, _ := ArchiveOf(sourceWith("a")); !a.isUnpackedIn(unpacked) {
		t.Error("tar has written other files")
	}
	expectFile(t, project+"/.diarchy/.gitignore", "*")
}

// Git does not show such edits, so they must not enter a build.
func TestEditedLibraryIsSetAside(t *testing.T) {
	for _, edited := range []string{"fsm/a.go", "fsm/added.go"} {
		project, unpacked := cloneWith(t, sourceWith("a"))
		unpackQuietly(t, project)
		check(t, os.RemoveAll(filepath.Join(unpacked, edited)))
		check(t, os.WriteFile(filepath.Join(unpacked, edited), []byte("edited"), 0o600))
		warning, err := Unpack(project)
		check(t, err)
		if !strings.Contains(warning, filepath.Join(project, ".diarchy", "edited-")) {
			t.Errorf("%s: the warning is %q", edited, warning)
		}
		kept, _ := filepath.Glob(project + "/.diarchy/edited-*/*/" + edited)
		if text, _ := os.ReadFile(filepath.Join(unpacked, edited)); len(kept) != 1 || string(text) == "edited" {
			t.Errorf("%s has %q, and is kept as %q", edited, text, kept)
		}
	}
}

func TestWrongArchiveIsRefused(t *testing.T) {
	right, _ := ArchiveOf(sourceWith("a"))
	other, _ := ArchiveOf(sourceWith("b"))
	for name, content := range map[string][]byte{"empty": {}, "cut off": right.Bytes()[:100], "of another commit": other.Bytes()} {
		project, unpacked := cloneWith(t, sourceWith("a"))
		check(t, os.WriteFile(filepath.Join(project, ArchiveName), content, 0o600))
		if _, err := Unpack(project); err == nil || !strings.Contains(err.Error(), "plugin renew") || exists(unpacked) {
			t.Errorf("%s: %v", name, err)
		}
		check(t, PackedIn(project, sourceWith("a")).Renew(func(warning string) { t.Error(warning) }))
		unpackQuietly(t, project)
	}
}

func TestRenewalGivesAnArchive(t *testing.T) {
	outdated, _ := cloneWith(t, sourceWith("old"))
	requires := "module m\nrequire " + module + " v0.0.0\n"
	for name, project := range map[string]string{
		"an outdated archive": outdated,
		"a missing checkout":  projectWith(t, "go.mod", requires+"replace "+module+" => /home/ann/no/diarchy\n"),
		"a removed copy":      projectWith(t, "go.mod", requires+usesCopy),
		"no replacement":      projectWith(t, "go.mod", requires),
	} {
		if Advice(project) == "" {
			t.Errorf("%s: no advice", name)
		}
		check(t, PackedIn(project, sourceWith("new")).Renew(func(warning string) { t.Error(warning) }))
		if !PackedIn(project, sourceWith("new")).IsCurrent() || Advice(project) != "" {
			t.Errorf("%s: not renewed", name)
		}
		mod, err := readMod(project)
		check(t, err)
		expectFile(t, filepath.Join(project, replacement(mod), "fsm/a.go"), "new")
		expectFile(t, project+"/go.mod", "a.io/new v1.2.0")
		expectFile(t, project+"/go.sum", "new")
	}
	for _, rest := range []string{"require " + module + " v0.2.0\n", "replace " + module + " => " + outdated + "\n", "replace " + module + " => a.io/fork v1.0.0\n", ""} {
		if PackedIn(projectWith(t, "go.mod", "module m\n"+rest), sourceWith("new")) != nil {
			t.Errorf("a project with %q would get an archive", rest)
		}
	}
}
