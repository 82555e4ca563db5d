package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // the container image and some hosts have no time zones

	"github.com/robfig/cron/v3"
)

// ParseSchedule reads a time in the syntax of cron, such as "0 3 * * *" or "@daily". The time is
// in UTC unless the text begins with CRON_TZ=ZONE. The library's dialect is narrower than that of
// crontab, so the text is translated first.
func ParseSchedule(text string) (cron.Schedule, error) {
	zone, fields, err := cutZone(strings.Fields(text))
	if err != nil {
		return nil, err
	}
	for i, f := range fields {
		if fields[i] = shortNames.Replace(strings.ToLower(f)); fields[i] == "@every" {
			break // "1M" must not become a minute
		}
	}
	switch {
	case slices.Contains(fields, "@reboot"):
		return nil, errors.New(`a cluster does not reboot as a whole: name a time, such as "@daily"`)
	case len(fields) == 5:
		fields[4] = sundayAsZero(fields[4])
		for i, least := range []string{"0", "0", "1", "1", "0"} {
			fields[i] = withoutChance(fields[i], least)
		}
	}
	s, err := cron.ParseStandard(strings.Join(fields, " ")) // in lower case, so the library finds no zone in it
	if err != nil {
		return nil, fmt.Errorf(`expected minute, hour, day, month and weekday as in cron, such as "0 3 * * *", or "@daily" (%w)`, err)
	}
	spec, ok := s.(*cron.SpecSchedule)
	if !ok {
		return s, nil // @every
	}
	c := calendar{*spec, zone}
	if c.Next(time.Now()).Equal(never) {
		return nil, errors.New("this time never comes")
	}
	return c, nil
}

// cutZone removes CRON_TZ=ZONE or TZ=ZONE from the start of a schedule.
func cutZone(fields []string) (*time.Location, []string, error) {
	if len(fields) == 0 {
		return time.UTC, nil, nil
	}
	name, ok := strings.CutPrefix(strings.TrimPrefix(fields[0], "CRON_"), "TZ=")
	if !ok {
		return time.UTC, fields, nil
	}
	zone, err := time.LoadLocation(strings.Trim(name, `"'`))
	if err != nil {
		return nil, nil, fmt.Errorf("expected a time zone such as Europe/Berlin (%w)", err)
	}
	if zone == time.Local { // all nodes must agree
		zone = time.UTC
	}
	return zone, fields[1:], nil
}

// shortNames abbreviates the names of weekdays and months.
var shortNames = func() *strings.Replacer {
	var pairs []string
	for name := range strings.FieldsSeq("sunday monday tuesday wednesday thursday friday saturday " +
		"january february march april june july august september october november december") {
		pairs = append(pairs, name, name[:3])
	}
	return strings.NewReplacer(pairs...)
}()

// sundayAsZero rewrites the weekday 7, and ranges that end on Sunday, as lists of the days 0 to 6.
// It leaves mistakes for the library to report.
func sundayAsZero(field string) string {
	number := func(day string) int {
		if n, err := strconv.Atoi(day); err == nil {
			return n
		}
		return slices.Index([]string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}, day)
	}
	items := strings.Split(field, ",")
	for i, item := range items {
		span, stepText, hasStep := strings.Cut(item, "/")
		from, to, isRange := strings.Cut(span, "-")
		first, last, step := number(from), number(to), 1
		if !isRange {
			last = first
		}
		if hasStep {
			step, _ = strconv.Atoi(stepText)
		}
		if endsOnSunday := last == 7 || last == 0 && first > 0; !endsOnSunday || first < 0 || first > 7 || step < 1 {
			continue
		}
		var days []string
		for d := first; d <= 7; d += min(step, 8) {
			days = append(days, strconv.Itoa(d%7))
		}
		items[i] = strings.Join(days, ",")
	}
	return strings.Join(items, ",")
}

// withoutChance replaces "A~B", which lets some crons choose a value at random, by A. All nodes must
// choose the same. An omitted A is the field's least value.
func withoutChance(field, least string) string {
	items := strings.Split(field, ",")
	for i, item := range items {
		if from, to, ok := strings.Cut(item, "~"); ok && strings.Trim(to, "0123456789") == "" {
			items[i] = cmp.Or(from, least)
		}
	}
	return strings.Join(items, ",")
}

// A calendar is a schedule in a time zone. Like cron, it runs a job once on the days when the
// clocks change. The library would skip it in spring and run it twice in autumn.
type calendar struct {
	spec cron.SpecSchedule
	zone *time.Location
}

// never is the next time of a schedule that has none within five years.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// Next implements cron.Schedule.
func (c calendar) Next(after time.Time) time.Time {
	const everyHour = 1<<24 - 1
	clock := time.UTC // a clock that never changes, and shows what the zone's clock shows
	if c.spec.Hour&everyHour == everyHour {
		clock = c.zone // an hourly job also runs in the hour that is repeated
	}
	c.spec.Location = clock
	for t := showing(after.In(c.zone), clock); ; {
		if t = c.spec.Next(t); t.IsZero() {
			return never
		}
		if next := showing(t, c.zone); next.After(after) {
			return next.UTC()
		}
	}
}

// showing returns the time at which the clocks of a zone show what t shows in its own zone.
func showing(t time.Time, zone *time.Location) time.Time {
	if t.Location() == zone {
		return t
	}
	return time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), 0, zone)
}

// firstTime returns when a cluster without any backup takes its first one. For "@every" that does
// not depend on when the node began to lead. Otherwise each restart would put the backup off.
func firstTime(s cron.Schedule, now time.Time) time.Time {
	if every, ok := s.(cron.ConstantDelaySchedule); ok {
		now = now.Truncate(every.Delay)
	}
	return s.Next(now)
}
