// Package figure formats numbers for people: few digits, with a unit.
package figure

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// Whole formats an integer with all digits, in groups of three.
func Whole(n int64) string { return strings.Replace(humanize.Comma(n), "-", "−", 1) }

// Short formats a number with two or three significant digits: 41,200; 7.3; 0.085.
func Short(x float64) string {
	a := math.Abs(x)
	switch {
	case math.IsNaN(x) || math.IsInf(x, 0):
		return "?"
	case a == 0:
		return "0"
	case a >= 100:
		unit := math.Pow(10, math.Floor(math.Log10(a))-2)
		return Whole(int64(math.Round(x/unit) * unit))
	}
	return digits(x, 2)
}

// Times formats a ratio. If it is close to 1, it gets two decimal places: 0.97 or 1.04. All other
// ratios are formatted by Short.
func Times(x float64) string {
	if math.Abs(x-1) < 0.095 {
		return strconv.FormatFloat(x, 'f', 2, 64)
	}
	return Short(x)
}

// digits rounds to n significant digits, without an exponent.
func digits(x float64, n int) string {
	power := strconv.FormatFloat(x, 'e', n-1, 64) // round first, so that 0.999 becomes 1.0
	power = power[strings.IndexByte(power, 'e')+1:]
	tens, _ := strconv.Atoi(power)
	after := n - 1 - tens
	s := strconv.FormatFloat(x, 'f', max(after, 0), 64)
	if strings.Contains(s, ".") && after > n {
		s = strings.TrimRight(s, "0")
	}
	return s
}

// Micros formats a time given in microseconds.
func Micros(us float64) string {
	switch {
	case us < 1000 && math.Round(us) < 1000:
		return Short(us) + " µs"
	case us < 1e6 && math.Round(us/1000) < 1000:
		return Short(us/1000) + " ms"
	}
	return Short(us/1e6) + " s"
}

// Seconds formats a time given in seconds. Below 0.1 s it uses smaller units.
func Seconds(s float64) string {
	if s >= 0.0995 || s == 0 {
		return Short(s) + " s"
	}
	return Micros(s * 1e6)
}

// Bytes formats a size.
func Bytes(n float64) string {
	if n >= 10 {
		return humanize.IBytes(uint64(math.Round(n)))
	}
	return Short(n) + " B" // a mean or a difference
}

// Percent formats a fraction as a percentage: 0.5 becomes 50 %.
func Percent(share float64) string {
	switch p := math.Abs(share * 100); {
	case p >= 10:
		return strconv.FormatFloat(share*100, 'f', 0, 64) + " %"
	case p < 0.005:
		return "0 %"
	}
	return Short(share*100) + " %"
}

// Deviation formats the greatest deviation of a value from the mean, as a percentage of the
// mean.
func Deviation(values []float64, mean float64) string {
	return Percent(max(slices.Max(values)/mean-1, 1-slices.Min(values)/mean))
}

// List joins words as in a sentence: a, b and c.
func List(words []string) string { return series(words, " and ") }

// Either joins words as in a sentence: a, b or c.
func Either(words []string) string { return series(words, " or ") }

func series(words []string, beforeLast string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + beforeLast + words[last]
}
