package dev

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestBuilds(t *testing.T) {
	home, project := t.TempDir(), t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(home+"/plugin", 0o700))
	must(os.WriteFile(home+"/plugin/shop", []byte("released"), 0o700))
	b, err := OpenBuilds(home)
	must(err)
	clock := time.Now().Add(-time.Hour)
	add := func(program string, files ...string) string {
		must(os.WriteFile(project+"/my program", []byte(program), 0o700))
		label, err := b.Add("shop", project+"/my program", files)
		must(err)
		clock = clock.Add(time.Second) // a file system's times may be coarse
		must(os.Chtimes(filepath.Join(b.dir, label), clock, clock))
		return label
	}
	edited := add("edited")
	if first := add("released"); first != "shop" || !strings.HasPrefix(edited, "shop@") || add("edited") != edited {
		t.Errorf("the build of an earlier release is %s, and the next one %s", first, edited)
	}
	must(os.WriteFile(project+"/prices.json", nil, 0o600))
	withFile := add("edited", "prices.json")
	if blocks, err := b.Blocks(); withFile == edited || err != nil || strings.Count(blocks, `"prices.json" = `) != 1 {
		t.Errorf("with another file it is %s: %v\n%s", withFile, err, blocks)
	}
	if _, err := b.Add("shop", project+"/my program", []string{"../x"}); err == nil {
		t.Error("a file outside of the project was taken")
	}
	var newest string
	for i := range 2 * buildsKept {
		newest = add(fmt.Sprint(i))
	}
	must(b.Prune(edited))
	if left, _ := b.newestFirst(); len(left) != buildsKept+2 || !b.Has("shop") || !b.Has(edited) || !b.Has(newest) {
		t.Errorf("left are %v", left)
	}
}
