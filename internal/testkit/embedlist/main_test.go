package main

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"testing"
)

func TestSourceIsUpToDate(t *testing.T) {
	module := os.DirFS("../../..")
	want, err := generate(module)
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := fs.ReadFile(module, "source.go"); !bytes.Equal(got, want) {
		t.Error("source.go is stale: run 'go run ./internal/testkit/embedlist'")
	}
}

func TestPatternsMatchAllButTests(t *testing.T) {
	for name, want := range map[string]int{
		"node.go": 1, "client.go": 1, "host.go": 1, "request.go": 1, "nodetest.go": 1, "node_test.go": 0, "host_linux_test.go": 0,
	} {
		matches := 0
		for _, pattern := range notTests {
			if ok, _ := path.Match(pattern, name); ok {
				matches++
			}
		}
		if matches != want {
			t.Errorf("%d patterns match %s, want %d", matches, name, want)
		}
	}
}
