package configtext

import (
	"fmt"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// TestReleasedSettings: every released setting and its environment variable still
// exist, with the same kind of value. The flags are tested with the agent command.
func TestReleasedSettings(t *testing.T) {
	lines := kinds(nil, "", nodeSettings)
	lines = kinds(lines, "plugin.", pluginSettings)
	lines = kinds(lines, "group.", groupSettings)
	for _, s := range nodeSettings {
		lines = append(lines, variableName(s.path))
	}
	promises.Keep(t, "settings", lines)
}

func kinds[T any](lines []string, block string, settings []setting[T]) []string {
	for _, s := range settings {
		into := s.into(new(T))
		kind := strings.TrimPrefix(fmt.Sprintf("%T", into), "*")
		switch into.(type) {
		case size, sizeInt:
			kind = "size"
		}
		lines = append(lines, block+s.path+" "+kind)
	}
	return lines
}
