// Package promises tests the compatibility that each release promises. A program that follows
// the previous release's user docs keeps working, except for the breaks that the changelog
// names. What any release stored, deployed builds too, opens in every later version.
//
// testdata contains lists of the released API, which only a named break shortens. It also contains the
// data and the SDKs of each release. The tests in this package, and tests
// elsewhere that call [Keep] or [Unpack], compare today's code with these files.
// CONTRIBUTING.md says what to do at a release.
//
//   - list.go: a list, and how a release changes it
//   - breaks.go: the breaks that the changelog names, and what it cannot break
//   - archive.go: files of a release
//   - api_test.go: the exported API, and when a change of it is compatible
//   - shown_test.go: which part of the API the docs show, and so promise
//   - unshown_test.go: the rest, which may not grow
//   - examples_test.go: the previous release's examples and generated projects
//   - plugins_test.go: a plugin built with a release's SDK
//
// The test that opens the data of earlier releases needs a whole node, so it is in
// cmd/cli. Those of the packages for Python and TypeScript are the files released_test.go in sdks.
package promises
