package enginerig

import (
	"flag"
	"testing"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
	"go.uber.org/goleak"
)

// The constant "together" is how many parallel tests run at once. It does not depend on the
// number of cores, because tests over real networks mostly wait.
const together = "6"

// Main runs an engine's tests, for use in TestMain. It fails if a test leaves a goroutine
// running.
func Main(m *testing.M) {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		_ = flag.Set("test.parallel", together)
	}
	goleak.VerifyTestMain(m)
}
