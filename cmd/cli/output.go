package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/internal/base/text/bytesize"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

func jsonOutput(cmd *cobra.Command) bool {
	o, err := cmd.Flags().GetString("output")
	return err == nil && o == "json"
}

func printJSON(w io.Writer, v any) {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // there is nowhere left to report a write error
}

// withValue adds a machine's answer to the fields of a JSON output: in base64 under "value"
// and, if the answer is valid JSON, unchanged under "json".
func withValue(answer []byte, fields map[string]any) map[string]any {
	fields["value"] = answer
	if json.Valid(answer) && utf8.Valid(answer) {
		fields["json"] = json.RawMessage(answer)
	}
	return fields
}

// table prints the rows as a table with headings. With -o json it prints the value instead.
func table(cmd *cobra.Command, value any, headings []string, rows [][]string) error {
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), value)
		return nil
	}
	return writeTable(cmd.OutOrStdout(), headings, rows)
}

func writeTable(w io.Writer, headings []string, rows [][]string) error {
	var text bytes.Buffer // a tabwriter writes each cell and each padding alone
	t := tabwriter.NewWriter(&text, 0, 4, 2, ' ', 0)
	fmt.Fprintln(t, strings.Join(headings, "\t"))
	for _, r := range rows {
		cells := make([]string, len(r))
		for i := range r {
			cells[i] = display.Cell(r[i])
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	_ = t.Flush() // a buffer takes everything
	_, err := w.Write(text.Bytes())
	return err
}

// done prints a formatted line. With -o json it prints the value instead.
func done(cmd *cobra.Command, value any, format string, args ...any) error {
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), withCluster(cmd, value))
		return nil
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format+"\n", args...)
	return err
}

// orDash shows an empty string as a dash.
func orDash(s string) string { return cmp.Or(s, "-") }

// age formats a duration for people: rounded, and "unknown" if negative.
func age(d time.Duration) string {
	switch {
	case d < 0:
		return "unknown"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// bytesText formats a size, which is negative if it is unknown.
func bytesText(n int64) string {
	if n < 0 {
		return "-"
	}
	return bytesize.Format(n)
}
