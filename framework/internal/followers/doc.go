// Package followers polls the followers of the groups that a node leads. It keeps their statuses in peercalls.Heard
// fresh, and tells each leader which of them make no progress. tracker.go polls, and progress.go has the rule.
package followers
