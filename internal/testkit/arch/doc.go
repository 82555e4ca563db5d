// Package arch contains no code. Its tests check the shape of the source tree.
//
//   - imports_test.go: the imports that imports.txt forbids, direct or indirect
//   - links_test.go: links and paths in the documentation point to something that exists
//   - pure_test.go: packages whose behaviour must depend only on their input
//   - size_test.go: package documentation, and the maximum length of files and functions
package arch
