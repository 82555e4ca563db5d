package cli

import (
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
)

func TestUpgradeStatusOfAnEarlierRelease(t *testing.T) {
	err := fromEarlierRelease(client.ErrUnsupported)
	if !errors.Is(err, client.ErrUnsupported) || !strings.Contains(err.Error(), "diarchy group status") {
		t.Errorf("%v", err)
	}
	if other := errors.New("other"); fromEarlierRelease(other) != other {
		t.Error("another error was changed")
	}
}
