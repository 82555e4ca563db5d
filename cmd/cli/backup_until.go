package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
)

// This file has what the commands need of a continuous backup.

func untilFlags(cmd *cobra.Command) {
	cmd.Flags().String("until", "", "use the continuous backup, up to this time (2026-01-31T12:00:00Z), this command of one --group, or latest")
	placeFlags(cmd)
}

// placeFlags adds those that choose among the pasts in a place.
func placeFlags(cmd *cobra.Command) {
	cmd.Flags().StringArray("line", nil, "use this timeline of a continuous backup that has forked; may be repeated for other groups")
	cmd.Flags().String("cluster", "", "the id of the cluster, if the destination has backups of several")
}

// untilOf reads the flag --until, which may be absent.
func untilOf(cmd *cobra.Command) (until service.Until, err error) {
	if text, _ := cmd.Flags().GetString("until"); text != "" {
		if until, err = service.ParseUntil(text); err != nil {
			return until, usagef("--until %s", err)
		}
	}
	return until, nil
}

var errNoArchive = errors.New("it has no continuous backup: the nodes keep one with 'continuous = true' in their backup block")

// momentOf returns the moment that the flags name, of the continuous backup in a place.
func momentOf(ctx context.Context, cmd *cobra.Command, p backupPlace, keys []backup.Identity) (m backup.Moment, err error) {
	if m.Until, err = untilOf(cmd); err != nil {
		return m, err
	}
	found := false
	if isStore(p.location) {
		var s backup.Store
		if s, err = backup.OpenStore(p.location, p.s3); err == nil {
			m.Archive, found, err = backup.Choose(ctx, backup.Objects{Store: s, Keys: keys}, p.cluster)
		}
	} else if _, err := os.Stat(p.location); err != nil {
		return m, err
	}
	if err == nil && !found {
		err = errNoArchive
	}
	if err == nil {
		m.Wanted, _ = cmd.Flags().GetStringArray("line")
		err = m.CheckWanted(ctx)
	}
	if err != nil {
		return m, fmt.Errorf("%s: %w", p.location, err)
	}
	return m, nil
}

// hasArchive reports whether a place is known to have a continuous backup, and whether it has backups too.
func hasArchive(ctx context.Context, p backupPlace) (continuous, files bool) {
	s, err := backup.OpenStore(p.location, p.s3)
	if err != nil || !isStore(p.location) {
		return false, false
	}
	all, _ := archive.All(ctx, backup.Objects{Store: s}) // opening a backup there reports the error
	if len(all) == 0 {
		return false, false
	}
	list, err := s.List(ctx)
	_, files = backup.Newest(backup.OfCluster(list, p.cluster))
	return true, files || err != nil
}

func spansOf(ctx context.Context, s backup.Store) ([]archive.Span, error) {
	spans := []archive.Span{}
	all, err := archive.All(ctx, backup.Objects{Store: s})
	for i := 0; err == nil && i < len(all); i++ {
		var more []archive.Span
		more, err = all[i].Spans(ctx)
		spans = append(spans, more...)
	}
	return spans, err
}

// printSpans rounds inwards, so that each time that it shows can be restored.
func printSpans(cmd *cobra.Command, spans []archive.Span) error {
	rows := [][]string{}
	for _, s := range spans {
		from, to, unit := "its creation", "-", time.Second
		if s.To.Sub(s.From) < time.Second {
			unit = time.Nanosecond
		}
		if !s.From.IsZero() {
			from = s.From.Add(unit - 1).Truncate(unit).Format(time.RFC3339Nano)
		}
		if !s.To.IsZero() {
			to = s.To.Truncate(unit).Format(time.RFC3339Nano)
		}
		commands, line := fmt.Sprintf("%d to %d", s.FirstCommand, s.LastCommand), s.Line
		if s.Left {
			line += " (left)"
		}
		rows = append(rows, []string{s.Group, from, to, commands, orDash(s.Then), s.Cluster.String(), line})
	}
	return table(cmd, spans, []string{"GROUP", "FROM", "UNTIL", "COMMANDS", "THEN", "CLUSTER", "LINE"}, rows)
}

func archivedProgram(ctx context.Context, plan *archive.Plan, machine string) (programs.Bundle, error) {
	var got boundedBuffer
	if err := plan.WithProgram(ctx, machine, func(b programs.Bundle) error { _, err := b.WriteTo(&got); return err }); err != nil {
		return programs.Bundle{}, err
	}
	return programs.ReadMachine(bytes.NewReader(got), machine)
}

// fetchExport writes the export that leads to --until of --group into a directory.
func (f *replayFlags) fetchExport(ctx context.Context, cmd *cobra.Command, place, dir string) (path string, _ error) {
	p, err := placeOf(cmd, []string{place})
	if err != nil {
		return "", err
	}
	keys, err := f.keysOf()
	if err != nil {
		return "", err
	}
	m, err := momentOf(ctx, cmd, p, keys)
	if err != nil {
		return "", err
	}
	plan, err := m.PlanOf(ctx, f.group)
	if err != nil {
		return "", err
	}
	f.plugin.archived = plan
	file, err := os.OpenFile(filepath.Join(dir, "export"), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", err
	}
	return file.Name(), errors.Join(plan.Export(ctx, file), file.Close())
}
