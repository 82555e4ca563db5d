package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/plugins/verify"
	"github.com/spf13/cobra"
)

// A warning names the source line and the remedy. It does not change the verdict. The exit
// code changes only with --fail-on-warnings.
func TestPluginVerifyWarns(t *testing.T) {
	doubt := verify.Cause{Name: "floating point", Remedy: "count in whole numbers", Suspects: []verify.Suspect{{File: "machine.go", Line: 7, What: "adds a product"}}}
	for _, c := range []struct {
		report verify.Report
		strict bool
		fails  bool
		says   string
	}{
		{verify.Report{Verdict: verify.Fit}, true, false, "\nFit to be replicated.\n"},
		{verify.Report{Verdict: verify.Fit, Doubts: []verify.Cause{doubt}}, false, false, "\n  machine.go:7 adds a product\n  to fix it, count in whole numbers\n\nFit to be replicated, but "},
		{verify.Report{Verdict: verify.Fit, Doubts: []verify.Cause{doubt}}, true, true, "warning: "},
		{verify.Report{Verdict: verify.Unfit, Doubts: []verify.Cause{doubt}}, false, true, "warning: "},
	} {
		var out bytes.Buffer
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		(&verifyPrinter{cmd: cmd}).conclude(&c.report)
		if err := (&verifyFlags{strict: c.strict}).exitError(&c.report); (err != nil) != c.fails || !strings.Contains(out.String(), c.says) {
			t.Errorf("%+v: %v\n%s", c, err, &out)
		}
	}
}
