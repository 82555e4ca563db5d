// Package mark has the words with which a check tells how grave its failure is. People read them,
// and so does internal/testkit/gate, which decides whether a failed test gets another try.
package mark

// Each mark begins a message, as in t.Errorf(mark.Unsafe+"key %s is lost", key).
const (
	// Unsafe is a broken promise of safety, such as a lost write, a stale read, or replicas that
	// differ. No busy computer explains that, so one such failure is enough.
	Unsafe = "SAFETY VIOLATED: "
	// Repeated is a failure that the test itself has seen more than once.
	Repeated = "FAILED MORE THAN ONCE: "
	// Excused is a failure that does not fail its test, and that a person should see all the same.
	Excused = "EXCUSED: "
)
