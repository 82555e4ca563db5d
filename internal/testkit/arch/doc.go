// Package arch contains no code. Its tests check the source tree against
// docs/architecture.md. The table on that page has the purpose and the forbidden imports of
// each package. If the page and the code disagree, fix one of them in the same commit.
//
//   - imports_test.go: forbidden imports, direct or indirect
//   - links_test.go: links and paths in the documentation point to something that exists
//   - pure_test.go: packages whose behaviour must depend only on their input
//   - size_test.go: package documentation, and the maximum length of files and functions
package arch
