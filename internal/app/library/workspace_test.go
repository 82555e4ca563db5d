package library

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestProjectsBuildInAndBelowAWorkspace(t *testing.T) {
	t.Setenv("GOWORK", "")
	t.Setenv("GOFLAGS", "")
	files := fstest.MapFS{}
	add := func(name, text string) { files[name] = &fstest.MapFile{Data: []byte(text)} }
	root := t.TempDir()
	add("go.work", "go 1.26\nuse (\n./orders\n./stock\n"+filepath.Join(root, "shared")+"\n)\nreplace example.com/tax => ./tax\n")
	for _, name := range []string{"shared", "tax"} {
		add(name+"/go.mod", "module example.com/"+name+"\ngo 1.26\n")
		add(name+"/a.go", "package "+name+"\n")
	}
	add("shared/go.mod", "module example.com/shared\ngo 1.26\nrequire example.com/tax v0.0.0\n")
	for project, imports := range map[string]string{"orders": `_ "example.com/shared"; _ "example.com/tax"`, "stock": "", "unlisted": ""} {
		copyDir := unpackedDir + "/0a"
		add(project+"/go.mod", "module "+project+"\ngo 1.26\nrequire "+module+" v0.0.0\nreplace "+module+" => ./"+copyDir+"\n")
		add(project+"/main.go", "package main\nimport (_ \""+module+"\"; "+imports+")\n")
		add(project+"/"+copyDir+"/go.mod", "module "+module+"\ngo 1.26\n")
		add(project+"/"+copyDir+"/a.go", "package diarchy\n")
	}
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}
	for _, project := range []string{"orders", "stock", "unlisted"} {
		list := exec.Command("go", "list", "-deps", "-f", "{{.Dir}}", ".")
		list.Dir = filepath.Join(root, project)
		env, release, err := GoEnv(t.Context(), list.Dir)
		if err != nil {
			t.Fatal(err)
		}
		list.Env = env
		out, err := list.CombinedOutput()
		release()
		if err != nil || !strings.Contains(string(out), filepath.Join(project, unpackedDir)) {
			t.Errorf("%s: %v\n%s", project, err, out)
		}
	}
}
