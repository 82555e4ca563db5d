package cli

import (
	"errors"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
)

func TestRejectionNamesAByteOrderMark(t *testing.T) {
	for data, isNamed := range map[string]bool{"\ufeff{}": true, "\xff\xfe{\x00": true, "{}": false} {
		err := withByteOrderMark(client.ErrRefused, []byte(data))
		if !errors.Is(err, client.ErrRefused) || strings.Contains(err.Error(), "byte order mark") != isNamed {
			t.Errorf("%q: %v", data, err)
		}
	}
	if err := withByteOrderMark(client.ErrNoQuorum, []byte("\ufeff{}")); strings.Contains(err.Error(), "mark") {
		t.Error(err)
	}
}
