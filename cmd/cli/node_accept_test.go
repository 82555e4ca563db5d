//go:build unix

package cli

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestCopiesOfANode_extended(t *testing.T) {
	t.Parallel()
	cl := agents(t, "raft")
	witness, original := cl.Nodes[0], cl.Nodes[2]
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	awaitProblem := func(name string) {
		t.Helper()
		eventually.True(t, "status has the problem "+name, func() bool {
			out, _ := diarchy(t, "status", "-o", "json", "--addr", witness.ClientAddr())
			return strings.Contains(out, `"`+name+`"`)
		})
	}
	lineageOf := func(dir string) string {
		b, _ := os.ReadFile(dir + "/lineage.json") // it is not there at first
		return string(b)
	}

	original.Process().Kill()
	clone, image := tempHere(t)+"/clone", original.Dir+"/image"
	check(os.CopyFS(clone, os.DirFS(original.DataDir)), os.CopyFS(image, os.DirFS(original.DataDir)), os.Chmod(clone, 0o700), os.Chmod(image, 0o700))
	check(original.Start())
	eventually.True(t, "another node has stored a later mark", func() bool {
		own, _, _ := strings.Cut(lineageOf(original.DataDir), `"others"`)
		for _, start := range regexp.MustCompile(`"start": \d+`).FindAllString(own, -1) {
			if !strings.Contains(lineageOf(image), start) && strings.Contains(lineageOf(witness.DataDir), start) {
				return true
			}
		}
		return false
	})

	a := addresses(t, 3)
	for _, when := range []string{"beside the original", "at its next start"} {
		p := start(t, nil, "agent", "-c", original.Config, "--data-dir", clone, "--gossip-bind", a[0], "--peer-bind", a[1], "--client-bind", a[2])
		if code := p.wait(t); code == 0 || !strings.Contains(p.output(), "this data directory is a copy") {
			t.Fatalf("%s, the clone has ended with the exit code %d", when, code)
		}
	}
	awaitProblem("copy-met")

	original.Process().Kill()
	check(os.RemoveAll(original.DataDir), os.Rename(image, original.DataDir), original.Start())
	awaitProblem("old-copy")
	original.Process().Kill()
	noted := lineageOf(original.DataDir)
	if out, code := diarchy(t, "node", "accept", "--data-dir", original.DataDir); code == 0 || lineageOf(original.DataDir) != noted {
		t.Fatalf("without --i-accept-loss: %s", out)
	}
	must(t, "node", "accept", "--data-dir", original.DataDir, "--i-accept-loss")
	check(original.Start())
	settled(t, cl)
}
