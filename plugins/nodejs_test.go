package plugins

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWhatRunsOnNode(t *testing.T) {
	for _, c := range []struct {
		name, text string
		want       bool
	}{
		{"/opt/shop", "#!/usr/bin/node --enable-source-maps\n", true},
		{"/opt/shop", "#!/usr/bin/env node\n", true},
		{"/opt/shop", "#!/usr/bin/node-24", true},
		{"/opt/shop", "#!/bin/sh\n':' //; exec '/my tools/node' \"$0\" \"$@\"\n", true},
		{"/usr/bin/nodejs", "\x7fELF", true},
		{"/opt/node", "#!/opt/node/bin/python3\n# node \n", false},
		{"/opt/node/shop", "\x7fELF node ", false},
	} {
		copied := filepath.Join(t.TempDir(), "copy")
		if err := os.WriteFile(copied, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := runsOnNode(c.name, copied); got != c.want {
			t.Errorf("%s with %q: %t", c.name, c.text, got)
		}
	}
}

func TestNodeHeap(t *testing.T) {
	for _, c := range []struct{ own, shared, want int64 }{{0, 0, 0}, {0, 1024, 1024}, {128, 0, 64}, {1000, 4096, 804}, {1000, 512, 512}} {
		if got := nodeHeapBytes(c.own<<20, c.shared<<20) >> 20; got != c.want {
			t.Errorf("%+v: %d MiB", c, got)
		}
	}
	env := withNodeHeap([]string{"NODE_OPTIONS=--max-old-space-size=9", "A=b"}, 64<<20)
	if got, want := env[len(env)-1], "NODE_OPTIONS=--max-old-space-size=64 --max-old-space-size=9"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
