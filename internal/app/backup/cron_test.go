package backup

import (
	"strings"
	"testing"
	"time"
)

// TestSchedulesOfCrontab lists the next times of each schedule, in UTC. 2026-01-01 is a Thursday.
func TestSchedulesOfCrontab(t *testing.T) {
	for _, row := range []struct{ text, after, want string }{
		{"0 3 * * 7", "01-01", "01-04T03:00 01-11T03:00"},
		{"0 3 * * 0", "01-01", "01-04T03:00 01-11T03:00"},
		{"0 3 * * 1,7", "01-01", "01-04T03:00 01-05T03:00 01-11T03:00"},
		{"0 3 * * 5-7", "01-01", "01-02T03:00 01-03T03:00 01-04T03:00 01-09T03:00"},
		{"0 3 * * 0-7", "01-02", "01-02T03:00 01-03T03:00 01-04T03:00 01-05T03:00"},
		{"0 3 * * 1-7/3", "01-01", "01-01T03:00 01-04T03:00 01-05T03:00 01-08T03:00"},
		{"0 3 * * 2-7/2", "01-01", "01-01T03:00 01-03T03:00 01-06T03:00"},
		{"0 3 * * SAT-Sun", "01-01", "01-03T03:00 01-04T03:00 01-10T03:00"},
		{"0 3 * * sun-sun", "01-01", "01-04T03:00 01-11T03:00"},
		{"00 03 * February monday", "01-01", "02-02T03:00 02-09T03:00"},
		{"0 3 2 * mon", "01-01", "01-02T03:00 01-05T03:00"},   // the day or the weekday
		{"0 3 */7 * mon", "01-02", "01-05T03:00 01-08T03:00"}, // as in POSIX and earlier releases; some crons want both
		{"0 3 30 2 */7", "01-01", "02-01T03:00"},
		{"0 3 31 * *", "01-01", "01-31T03:00 03-31T03:00"},
		{"10~40 3 * * ~", "01-01", "01-04T03:10 01-11T03:10"},
		{" @daily\t", "01-01", "01-02T00:00 01-03T00:00"},
		{"@midnight", "01-01", "01-02T00:00"},
		{"@hourly", "01-01", "01-01T01:00 01-01T02:00"},
		{"@weekly", "01-01", "01-04T00:00"},
		{"@monthly", "01-01", "02-01T00:00"},
		{"@annually", "01-02", "01-01T00:00"},
		{"@every  6h", "01-01", "01-01T06:00 01-01T12:00"},
		{"CRON_TZ=Asia/Tokyo 0 3 * * 7", "01-01", "01-03T18:00"},
		{"TZ=Asia/Kolkata\t0\t3\t*\t*\t*", "01-01", "01-01T21:30"},
		{`CRON_TZ="Asia/Tokyo" @daily`, "01-01", "01-01T15:00"},
		// The clocks change: a daily backup is neither left out nor taken twice, and an hourly one goes on.
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "03-28", "03-28T01:30 03-29T01:30 03-30T00:30"},
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "10-24", "10-24T00:30 10-25T01:30 10-26T01:30"},
		{"CRON_TZ=America/New_York 30 2 * * *", "03-07", "03-07T07:30 03-08T06:30 03-09T06:30"},
		{"CRON_TZ=America/Santiago @daily", "09-05", "09-05T04:00 09-06T03:00 09-07T03:00"},
		{"CRON_TZ=Europe/Berlin 30 * * * *", "10-25", "10-25T00:30 10-25T01:30 10-25T02:30"},
	} {
		s, err := ParseSchedule(row.text)
		if err != nil {
			t.Errorf("%q: %v", row.text, err)
			continue
		}
		at, err := time.Parse(time.DateOnly, "2026-"+row.after)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for range strings.Fields(row.want) {
			at = s.Next(at)
			got = append(got, at.Format("01-02T15:04"))
		}
		if got := strings.Join(got, " "); got != row.want {
			t.Errorf("%q: got %s, want %s", row.text, got, row.want)
		}
	}
}

func TestWrongSchedules(t *testing.T) {
	for want, texts := range map[string][]string{
		"expected minute": {
			"", "daily", "0 3 * *", "61 3 * * *", "CRON_TZ=UTC", "TZ=", "TZ=UTC TZ=UTC", "0 3 * * 8", "0 3 * * 8-7", "0 3 * * 5-7/0", "0 3 * * x-7",
			"0 3 * * fri-mon", "0 3 * * sunk", "0 1~x * * *", "@every 1d", "@every 1M",
		},
		"never comes":          {"0 0 31 2 *", "0 0 31 4,6 *", ", 3 * * *", "0 , * * *"},
		"does not reboot":      {"@reboot"},
		"expected a time zone": {"CRON_TZ=Mars/Olympus @daily"},
	} {
		for _, text := range texts {
			if _, err := ParseSchedule(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v", text, err)
			}
		}
	}
}

// TestFirstBackupIsNotPutOff: a cluster whose leader changes every hour still takes its first backup.
func TestFirstBackupIsNotPutOff(t *testing.T) {
	s, err := ParseSchedule("@every 6h")
	if err != nil {
		t.Fatal(err)
	}
	start := time.Date(2026, 1, 1, 0, 10, 0, 0, time.UTC)
	if a, b := firstTime(s, start), firstTime(s, start.Add(time.Hour)); !a.Equal(b) || a.Sub(start) > 6*time.Hour {
		t.Errorf("the first backup is due at %s, and after a change of leader at %s", a, b)
	}
}
