package configtext

import (
	"strings"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/hashicorp/hcl/v2"
)

func placeOf(r hcl.Range) config.Place { return config.Place{File: r.Filename, Line: r.Start.Line} }

// addDiags adds the parser's messages. To messages about unknown names it appends the second
// argument, a list of the valid names.
func addDiags(ps *config.Problems, diags hcl.Diagnostics, expected string) {
	for _, d := range diags {
		if len(diags) > 1 && d.Summary == "Root value must be object" {
			continue // the parser of JSON adds this to the real cause
		}
		p := config.Problem{Warning: d.Severity == hcl.DiagWarning, Message: d.Summary}
		if d.Subject != nil {
			p.At = placeOf(*d.Subject)
		}
		if d.Detail != "" {
			p.Message += ": " + d.Detail
		}
		if expected != "" && isUnknownName(d.Summary) {
			p.Message += " Expected here: " + expected + "."
		}
		*ps = append(*ps, p)
	}
}

func isUnknownName(summary string) bool {
	return strings.HasPrefix(summary, "Unsupported ") || strings.HasPrefix(summary, "Extraneous ")
}
