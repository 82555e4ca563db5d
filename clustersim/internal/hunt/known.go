package hunt

// known has the checks that fail because of a fault that is understood and not yet mended, each
// with the reason. Such a run is counted, and does not fail the test. A check that is listed here
// must be as narrow as its cause, or it hides other faults.
var known = map[string]string{
	"moves at once keep the voters":            "two moves of a group's replicas may choose the same new node, and each removes its old one",
	"a lost group does not block replacements": "replace_after always tries the first group, also if that has no quorum",

	`"can stop" knows of a disk that hangs`:          "a voter whose disk hangs counts as working",
	`"can stop" knows of a replica that is behind`:   "a voter counts as working until it is 10,000 entries behind",
	`"no problem" knows of a replica that is behind`: "a voter that is behind is no problem before 10,000 entries, or 30 s without progress",
	`"ready" waits for the cluster to form`:          "a new node is ready before it has a replica of the system group",
}
