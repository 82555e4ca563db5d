package cli

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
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

// writeTable pads all cells but the last of each row. A tabwriter takes several times as long for a list of keys.
func writeTable(w io.Writer, headings []string, rows [][]string) error {
	const gap = 2
	rows = append([][]string{headings}, rows...)
	var widths []int
	for _, r := range rows {
		for i := range len(r) - 1 {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(display.Cell(r[i])))
		}
	}
	out := bufio.NewWriterSize(w, 64<<10) // Flush returns the first error
	for _, r := range rows {
		for i := range r {
			cell := display.Cell(r[i])
			_, _ = out.WriteString(cell)
			if i < len(r)-1 {
				_, _ = out.WriteString(strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+gap))
			}
		}
		_ = out.WriteByte('\n')
	}
	return out.Flush()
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
