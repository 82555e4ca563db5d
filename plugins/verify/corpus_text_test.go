package verify_test

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/plugins/verify"
)

func TestAQuotedCommandInLatin1IsRefused(t *testing.T) {
	if _, err := verify.ReadCorpus(strings.NewReader("a\n\"M\xfcller\"\n")); err == nil || !strings.Contains(err.Error(), "line 2 is not UTF-8") {
		t.Error(err)
	}
}
