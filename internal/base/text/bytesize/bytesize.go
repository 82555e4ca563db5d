// Package bytesize reads sizes as people type them, for the configuration, flags and the options of
// engines, and formats sizes for messages.
package bytesize

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// Max is the largest size.
const Max = 1 << 40

// form is stricter than humanize, which reads 1,5GB as 15 GB, and 1.024 as one byte.
var form = regexp.MustCompile(`(?i)^(\d+\s*b?|\d*\.?\d+\s*[kmgt]i?b?)$`)

var (
	errForm  = errors.New(`expected a number of bytes, or text such as "64MiB" or "1.5GB", at most 1 TiB`)
	errComma = errors.New(`a comma is ambiguous: write "1.5GB" or "1500MB"`)
	errTiny  = errors.New("that is less than one byte")
)

// Parse reads a number of bytes with an optional unit, in upper or lower case. K, M, G and T are powers of
// 1000; Ki, Mi, Gi and Ti are powers of 1024. A B may follow. The error does not quote the text.
func Parse(text string) (int64, error) {
	text = strings.TrimPrefix(strings.Join(strings.Fields(text), " "), "+")
	switch {
	case strings.Contains(text, ","):
		return 0, errComma
	case !form.MatchString(text):
		return 0, errForm
	}
	n, err := humanize.ParseBigBytes(text) // exact, unlike ParseBytes
	switch {
	case err != nil || !n.IsInt64() || n.Int64() > Max:
		return 0, errForm
	case n.Sign() == 0 && strings.ContainsAny(text, "123456789"): // 0 often means "no limit"
		return 0, errTiny
	}
	return n.Int64(), nil
}

// Format returns a rounded size, such as "1.5 GiB". A negative size counts as 0.
func Format(n int64) string { return humanize.IBytes(uint64(max(0, n))) }

// Flag is a flag for a size, of package flag or pflag.
type Flag[T int | int64] struct{ To *T }

// Set takes what [Parse] takes.
func (f Flag[T]) Set(text string) error {
	n, err := Parse(text)
	*f.To = T(n)
	return err
}

func (f Flag[T]) String() string {
	if f.To == nil {
		return "0"
	}
	return strconv.FormatInt(int64(*f.To), 10)
}

// Type is the name of the flag's value in a command's help.
func (Flag[T]) Type() string { return "size" }
