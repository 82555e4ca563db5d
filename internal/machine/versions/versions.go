// Package versions orders the versions that state machines report in fsm.Opened. Restores and upgrades both ask it.
//
// Versions such as "2" or "v1.3.0-rc1" have the order of Semantic Versioning, except where people mean another: see
// isLower. So have pre-releases such as "2.0.0rc1". Other versions have none.
package versions

import (
	"cmp"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/mod/semver"
)

// Reads reports whether a state machine must be able to restore the snapshots of another version: those of its own
// version and of older ones (see fsm.Machine). A state machine without a version is the oldest.
func Reads(machine, wrote string) bool {
	return wrote == machine || wrote == "" || isLower(wrote, machine)
}

// IsOrdered reports whether a version tells its age for certain. A hash or a date does not, although it may be a valid
// version by chance, as "4071523" and "5.1.2027" are.
func IsOrdered(version string) bool {
	compared, _, _ := strings.Cut(version, "+") // the rest has no part in the order
	return semver.IsValid(withV(asSemantic(version))) && !hashOrDate.MatchString(compared)
}

// IsDowngrade reports whether a change of version certainly leads to an older one.
func IsDowngrade(from, to string) bool {
	return IsOrdered(from) && IsOrdered(to) && isLower(to, from)
}

// preRelease matches "2.0.0rc1", "2.0b3" and "2.0.0.beta1", as Python and Ruby write them. A dot tells them from a hash.
var preRelease = regexp.MustCompile(`^(v?\d+\.\d+)(\.\d+)?[-.]?(a|b|alpha|beta|rc)\.?(\d+)(\+.*)?$`)

// asSemantic turns "2.0b3" into "2.0.0-beta.3". It returns versions that are valid or no pre-releases unchanged.
func asSemantic(version string) string {
	m := preRelease.FindStringSubmatch(version)
	if m == nil || semver.IsValid(withV(version)) {
		return version
	}
	stage := cmp.Or(map[string]string{"a": "alpha", "b": "beta"}[m[3]], m[3])
	return m[1] + cmp.Or(m[2], ".0") + "-" + stage + "." + m[4]
}

// isLower departs from Semantic Versioning twice. People mean "rc10" to follow "rc9", which it compares as text. And
// 'git describe' calls the fourth commit after a tag "v1.2.0-4-g3f0c2a9", which it takes for a prerelease of that tag.
func isLower(a, b string) bool {
	tagA, commitsA := cutCommits(a)
	tagB, commitsB := cutCommits(b)
	tagA, tagB = withV(splitNumbers(asSemantic(tagA))), withV(splitNumbers(asSemantic(tagB)))
	return semver.IsValid(tagA) && semver.IsValid(tagB) && cmp.Or(semver.Compare(tagA, tagB), cmp.Compare(commitsA, commitsB)) < 0
}

var gitDescribe = regexp.MustCompile(`^(.+)-(\d{1,9})-g[[:xdigit:]]{6,}(-dirty)?$`)

// cutCommits splits the output of 'git describe'. Any other version is a tag with no commits after it.
func cutCommits(version string) (tag string, commits int) {
	m := gitDescribe.FindStringSubmatch(version)
	if m == nil {
		return version, 0
	}
	commits, _ = strconv.Atoi(m[2]) // nine digits fit
	return m[1], commits
}

var letterAndNumber = regexp.MustCompile(`([[:alpha:]])0*(\d)`)

// splitNumbers turns "1.0.0-rc9" and "1.0.0-rc09" into "1.0.0-rc.9".
func splitNumbers(version string) string {
	return letterAndNumber.ReplaceAllString(strings.TrimPrefix(version, "v"), "$1.$2")
}

// hashOrDate matches six hexadecimal digits, which YYMMDD has too, or a year.
var hashOrDate = regexp.MustCompile(`[[:xdigit:]]{6}|(^|\D)20\d\d(\D|$)`)

func withV(version string) string { return "v" + strings.TrimPrefix(version, "v") }
