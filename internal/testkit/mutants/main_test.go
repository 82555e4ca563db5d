package main

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

const (
	sample = `package sample

const small = 1 < 2

func Clamp(x, limit int, on bool) int {
	if on && x > limit {
		return limit
	}
	return x
}

func Count(n int) int {
	for i := 0; ; i++ {
		if i == n {
			return i
		}
	}
}
`
	sampleTest = `package sample

import "testing"

func TestSample(t *testing.T) {
	if Clamp(3, 2, true) != 2 || Clamp(1, 2, true) != 1 || Count(2) != 2 {
		t.Fail()
	}
}
`
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The sample has five mutants. One loops for ever, one is harmless, and one shows that a test is missing.
func TestRun_extended(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs sh")
	}
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"go.mod": "module sample\n\ngo 1.26\n", "sample.go": sample, "sample_test.go": sampleTest,
		"testdata/survivors/sample.txt": "Clamp: use >= in x > limit\nClamp: drop x > limit from &&\nGone: delete guard x\n\tThe two are equal.\n",
	})
	var out strings.Builder
	err := run(t.Context(), options{dir: dir, work: t.TempDir(), only: regexp.MustCompile(""), workers: 2}, &out)
	const want = `testing 5 of 5 mutants; 0 are done
survives, and is not listed (line 6): sample.go Clamp: drop on from &&
is listed, but the tests notice it: sample.go Clamp: drop x > limit from &&
is listed, but does not exist: sample.go Gone: delete guard x
2 of 5 mutants survive
`
	if err == nil || out.String() != want {
		t.Errorf("got %v and\n%s", err, &out)
	}
}

// Each package's tests notice one of the two mutants. Those of the second read their own testdata.
func TestSecondPackage_extended(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs sh")
	}
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"go.mod": "module sample\n\ngo 1.26\n", "sample.go": sample, "sample_test.go": sampleTest, "user/testdata/input": "abc",
		"user/user_test.go": `package user

import (
	"os"
	"sample"
	"testing"
)

func TestOff(t *testing.T) {
	if b, _ := os.ReadFile("testdata/input"); sample.Clamp(len(b), 2, false) != 3 {
		t.Fail()
	}
}
`,
	})
	var out strings.Builder
	o := options{dir: dir, also: filepath.Join(dir, "user"), work: t.TempDir(), only: regexp.MustCompile("drop"), workers: 2}
	if err := run(t.Context(), o, &out); err != nil || !strings.HasSuffix(out.String(), "0 of 2 mutants survive\n") {
		t.Errorf("got %v and\n%s", err, &out)
	}
}

func TestOnlyTheSameRunResumes(t *testing.T) {
	dir, mutants := t.TempDir(), []mutant{{number: 1}, {number: 2}}
	open := func(digest string) *results {
		r, err := openResults(dir, []byte(digest), mutants)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.close)
		return r
	}
	if err := open("tests").add(2, true); err != nil {
		t.Fatal(err)
	}
	if got := open("tests").survived; len(got) != 1 || !got[2] {
		t.Errorf("the same tests resume with %v", got)
	}
	if got := open("other tests").survived; len(got) != 0 {
		t.Errorf("other tests resume with %v", got)
	}
}

func TestSurvivorNeedsAReason(t *testing.T) {
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"testdata/survivors/a.txt": "f: delete guard x\n\nf: delete guard y\n\tA reason.\n"})
	if _, err := readSurvivors(dir); err == nil || !strings.Contains(err.Error(), "delete guard x") {
		t.Errorf("got %v", err)
	}
}

func TestSeedDrawsTheSample(t *testing.T) {
	var all []mutant
	for i := range 100 {
		all = append(all, mutant{number: i + 1})
	}
	draw := func(seed uint64) []mutant {
		return choose(all, options{only: regexp.MustCompile(""), sample: 10, seed: seed})
	}
	if a := draw(1); len(a) != 10 || !slices.Equal(a, draw(1)) || slices.Equal(a, draw(2)) {
		t.Errorf("seed 1 draws %v, and seed 2 %v", a, draw(2))
	}
}

// The guard never applies, so its mutant changes no value. It is noticed because the call is missing.
func TestMutantThatOnlySkipsACall_extended(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs sh")
	}
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"go.mod":         "module sample\n\ngo 1.26\n",
		"sample.go":      "package sample\n\nfunc Do(f func() error) bool {\n\tif f() != nil {\n\t\treturn false\n\t}\n\treturn true\n}\n",
		"sample_test.go": "package sample\n\nimport \"testing\"\n\nfunc TestDo(t *testing.T) {\n\tn := 0\n\tif Do(func() error { n++; return nil }); n != 1 {\n\t\tt.Fail()\n\t}\n}\n",
	})
	var out strings.Builder
	if err := run(t.Context(), options{dir: dir, work: t.TempDir(), only: regexp.MustCompile(""), workers: 1}, &out); err != nil || !strings.HasSuffix(out.String(), "0 of 1 mutants survive\n") {
		t.Errorf("got %v and\n%s", err, &out)
	}
}
