package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

const groupSelectLong = `Run one statement that only reads on the leader of a group whose state machine keeps its state in
SQLite. It holds up no command, and ends with Ctrl-C, at --timeout, or after a minute. This needs
read access to the whole group. For longer work, 'diarchy backup sqlite' makes a file.

The result has every command that was acknowledged before. With --consistency leader, no quorum
confirms that, so it also works in a halted group. If the rows do not fit into one response, the
exit code is 1.

--tsv is for scripts: one line for each row, tabs between the values, and no heading. It writes
\t, \n, \r and \\ within a text, \N for NULL, and \x with hexadecimal digits for a blob. With it,
the exit code is also 1 if --limit cuts rows off.`

func groupSelectCommand() *cobra.Command {
	var limit int32
	var tsv bool
	var level string
	cmd := &cobra.Command{
		Use: "select GROUP STATEMENT", Short: "Run a SELECT on a state machine that keeps its state in SQLite", Long: groupSelectLong,
		Example: "  diarchy group select orders 'select item, count from items order by count desc'\n  diarchy group select orders 'select * from items' --tsv",
		Args:    exactly("GROUP", "STATEMENT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 1 || limit > service.SelectLimitMax {
				return usagef("expected --limit from 1 to %d", service.SelectLimitMax)
			}
			if tsv && jsonOutput(cmd) {
				return usagef("--tsv does not go with -o json")
			}
			run := (*client.Group).Select
			if level == "leader" {
				run = (*client.Group).SelectFromLeader
			} else if level != "linearizable" {
				return usagef("--consistency %q: expected linearizable or leader", level)
			}
			return call(cmd, func(ctx context.Context, t *target) error {
				found, err := run(t.Group(args[0]), ctx, args[1], limit)
				if err != nil {
					return err
				}
				return printSelection(cmd, found, int(limit), tsv)
			})
		},
	}
	cmd.Flags().Int32Var(&limit, "limit", service.SelectLimitMax, "print at most so many rows")
	cmd.Flags().StringVar(&level, "consistency", "linearizable", "consistency of the read: linearizable or leader")
	complete(cmd, "consistency", "linearizable", "leader")
	cmd.Flags().BoolVar(&tsv, "tsv", false, "print the values between tabs, for scripts")
	return cmd
}

func printSelection(cmd *cobra.Command, found *pb.SelectResponse, limit int, tsv bool) (err error) {
	rows := make([][]json.RawMessage, len(found.GetRows()))
	for i, row := range found.GetRows() {
		if err := json.Unmarshal([]byte(plainJSON.Replace(row)), &rows[i]); err != nil {
			return fmt.Errorf("row %d of the answer: %w", i+1, err)
		}
	}
	switch {
	case jsonOutput(cmd):
		printJSON(cmd.OutOrStdout(), map[string]any{"number": found.GetNumber(), "columns": notNil(found.GetColumns()), "rows": rows, "more": found.GetMore()})
	case tsv:
		err = writeTSV(valueOutput(cmd), rows)
	default:
		err = writeRows(cmd.OutOrStdout(), found.GetColumns(), rows)
	}
	if err != nil || !found.GetMore() {
		return err
	}
	cut := fmt.Sprintf("only the first %d rows fit into an answer: select less, or go on after the last key", len(rows))
	isAsked := len(rows) == limit && limit < service.SelectLimitMax
	if isAsked {
		cut = fmt.Sprintf("only the first %d rows were printed: raise --limit, up to %d", len(rows), service.SelectLimitMax)
	}
	switch {
	case isAsked && !tsv:
		fmt.Fprintln(cmd.ErrOrStderr(), "#", cut)
		return nil
	case jsonOutput(cmd): // the output stays one object
		fmt.Fprintln(cmd.ErrOrStderr(), "#", cut)
		return &silent{errors.New(cut)}
	}
	return errors.New(cut)
}

// cellText writes a value of a row with the given word for NULL, format for bytes, and function for text.
func cellText(value json.RawMessage, null, bytesFormat string, escape func(string) string) string {
	var text string
	var wrapped struct{ Blob, Text []byte }
	switch {
	case string(value) == "null":
		return null
	case json.Unmarshal(value, &text) == nil:
		return escape(text)
	case json.Unmarshal(value, &wrapped) != nil:
		return string(value) // a number, with all its digits
	case wrapped.Text != nil:
		return escape(string(wrapped.Text))
	}
	return fmt.Sprintf(bytesFormat, wrapped.Blob)
}

func writeRows(w io.Writer, columns []string, rows [][]json.RawMessage) error {
	headings, cells := make([]string, len(columns)), make([][]string, len(rows))
	for i, column := range columns {
		headings[i] = display.Cell(column)
	}
	for i, row := range rows {
		for _, value := range row {
			cells[i] = append(cells[i], cellText(value, "NULL", "x'%x'", display.Cell))
		}
	}
	return writeTable(w, headings, cells)
}

var tsvEscapes = strings.NewReplacer(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`)

func writeTSV(to io.Writer, rows [][]json.RawMessage) error {
	w := bufio.NewWriter(to)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, value := range row {
			cells[i] = cellText(value, `\N`, `\x%x`, tsvEscapes.Replace)
		}
		fmt.Fprintln(w, strings.Join(cells, "\t")) // Flush returns the error
	}
	return w.Flush()
}
