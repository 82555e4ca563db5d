package hunt

// known has the checks that fail because of a fault that is understood and not yet mended, each
// with the reason. Such a run is counted, and does not fail the test. A check that is listed here
// must be as narrow as its cause, or it hides other faults.
var known = map[string]string{}
