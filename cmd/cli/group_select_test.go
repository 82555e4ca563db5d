package cli

import (
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
)

func TestRowsKeepTheirValuesInEveryOutput(t *testing.T) {
	found := &pb.SelectResponse{Columns: []string{"n", "a\tb"}, More: true, Rows: []string{
		`[9007199254740993,"x\ty\n\\N\u001b"]`, `[null,{"blob":"AP8="}]`, `[9e999,{"text":"/w=="}]`, `[0.5,{"blob":""}]`,
	}}
	for format, want := range map[string]string{
		"table": "n                 a\\tb\n9007199254740993  x\\ty\\n\\N\\u001b\nNULL              x'00ff'\n9e999             \\xff\n0.5               x''\n",
		"tsv":   "9007199254740993\tx\\ty\\n\\\\N\x1b\n\\N\t\\x00ff\n9e999\t\xff\n0.5\t\\x\n",
		"json":  `{"columns":["n","a\tb"],"more":true,"number":0,"rows":[` + strings.Join(found.Rows, ",") + `]}`,
	} {
		var out, notes strings.Builder
		cmd := groupSelectCommand()
		cmd.Flags().String("output", format, "")
		cmd.SetOut(&out)
		cmd.SetErr(&notes)
		err := printSelection(cmd, found, 4, format == "tsv")
		got := out.String()
		if format == "json" {
			got = strings.Join(strings.Fields(got), "")
		}
		if got != want || (err != nil) != (format == "tsv") || strings.Contains(notes.String(), "raise --limit") != (format != "tsv") {
			t.Errorf("%s:\n%q\nwant\n%q\nwith %q, %v", format, got, want, &notes, err)
		}
		if printSelection(cmd, found, service.SelectLimitMax, format == "tsv") == nil {
			t.Errorf("%s: rows are missing, although nobody has asked for a limit", format)
		}
	}
}
