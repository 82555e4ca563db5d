package page

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// count formats a number with thousands separators.
func count(n uint64) string { return humanize.Comma(int64(n)) }

// short formats a duration with one unit, such as "0.42 ms", "120 ms" or "3 h".
func short(d time.Duration) string {
	switch {
	case d < 10*time.Microsecond:
		return "0 ms"
	case d < 10*time.Millisecond:
		return fmt.Sprintf("%.2g ms", d.Seconds()*1e3)
	case d < time.Second:
		return fmt.Sprintf("%.0f ms", d.Seconds()*1e3)
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return roughly(d)
}

// roughly formats a duration with only its largest unit, such as "3 h".
func roughly(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%d min", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", int(d.Hours()))
	}
	return fmt.Sprintf("%d days", int(d.Hours()/24))
}

func ago(d time.Duration) string {
	if d < time.Second {
		return "now"
	}
	return roughly(d) + " ago"
}

// list returns "a, b and c".
func list(words []string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:len(words)-1], ", ") + " and " + words[len(words)-1]
}

// powerText formats 10^power microseconds.
func powerText(power int) string {
	return map[int]string{1: "10 µs", 2: "0.1 ms", 3: "1 ms", 4: "10 ms", 5: "0.1 s", 6: "1 s", 7: "10 s", 8: "100 s"}[power]
}
