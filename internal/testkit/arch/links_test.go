package arch

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

var (
	fences   = regexp.MustCompile("(?s)```.*?```")
	links    = regexp.MustCompile(`\]\(([^)\s#]*)(?:#([^)\s]*))?\)`)
	paths    = regexp.MustCompile("`((?:[\\w-]+/)+[\\w.-]+\\.(?:go|md|txt|proto|py))`")
	headings = regexp.MustCompile(`(?m)^#+ (.*)$`)
	unslug   = regexp.MustCompile(`[^\w\- ]`)
)

// anchors returns the names by which links refer to a page's headings.
func anchors(page string) map[string]bool {
	out := map[string]bool{}
	for _, h := range headings.FindAllStringSubmatch(page, -1) {
		out[strings.ReplaceAll(unslug.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")] = true
	}
	return out
}

// pages returns the text of all documentation pages, without code blocks.
func pages(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || program.Foreign(d) {
			return filepath.SkipDir
		}
		if filepath.Ext(path) != ".md" {
			return nil
		}
		b, err := os.ReadFile(path)
		out[path] = fences.ReplaceAllString(string(b), "")
		return err
	})
	if err != nil || len(out) < 15 {
		t.Fatalf("%d pages, %v", len(out), err)
	}
	return out
}

func TestLinksAreValid(t *testing.T) {
	all := pages(t)
	exists := func(path string) bool { _, err := os.Stat(path); return err == nil }
	for from, text := range all {
		for _, m := range links.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			to := from
			if m[1] != "" {
				to = filepath.Join(filepath.Dir(from), m[1])
			}
			page, isPage := all[to]
			if !exists(to) || m[2] != "" && isPage && !anchors(page)[m[2]] {
				t.Errorf("%s: the link %s#%s is broken", from, m[1], m[2])
			}
		}
		for _, m := range paths.FindAllStringSubmatch(text, -1) {
			roots := []string{"../../..", filepath.Dir(from), "../../../internal/app/scaffold/project"} // the last is a reader's project
			if !slices.ContainsFunc(roots, func(root string) bool { return exists(filepath.Join(root, m[1])) }) {
				t.Errorf("%s: the path %s does not exist", from, m[1])
			}
		}
	}
}

// resolves reports whether a link, which begins at the repository's root, leads to a page and to its heading.
func resolves(all map[string]string, link string) bool {
	path, anchor, _ := strings.Cut(link, "#")
	page, ok := all[filepath.Join("../../..", path)]
	return ok && (anchor == "" || anchors(page)[anchor])
}

// Messages, alerts and comments name pages of the manual by their path.
func TestPagesNamedInSourceExist(t *testing.T) {
	source := regexp.MustCompile(`(\.(go|py|ts|proto|ya?ml|hcl)|Makefile|Dockerfile)$`)
	named := regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`)
	all := pages(t)
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || program.Foreign(d) {
			return filepath.SkipDir
		}
		if !source.MatchString(path) || strings.HasSuffix(path, ".d.ts") { // left by an earlier build
			return nil
		}
		text, err := os.ReadFile(path)
		for _, link := range named.FindAllString(string(text), -1) {
			if !resolves(all, link) {
				t.Errorf("%s: %s does not exist", path, link)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
