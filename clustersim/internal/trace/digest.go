package trace

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// trafficPause is the least time between two lines of the kind Traffic. Such lines are written
// all along, so that a run that panics has a digest too, and two runs show when they parted.
const trafficPause = 100 * time.Millisecond

// Observe adds a write to the network, or an operation of a disk, to the run's digest.
func (w *Writer) Observe(who, target string, data []byte, numbers ...int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.Now()
	var buffer [64]byte
	figures := buffer[:0]
	for _, n := range [...]int64{int64(now), int64(len(who)), int64(len(target)), int64(len(data))} {
		figures = binary.LittleEndian.AppendUint64(figures, uint64(n))
	}
	for _, n := range numbers {
		figures = binary.LittleEndian.AppendUint64(figures, uint64(n))
	}
	_, _ = w.traffic.Write(figures) // a hash never fails
	_, _ = w.traffic.WriteString(who)
	_, _ = w.traffic.WriteString(target)
	_, _ = w.traffic.Write(data)
	if now >= w.trafficDue {
		w.trafficDue = now + trafficPause
		w.write(Traffic, "", hex(w.traffic))
	}
}

// End ends the part of the trace that the digest covers. What describes a failure comes after it,
// because the list of goroutines also has those outside the simulation.
func (w *Writer) End(scheduler string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.write(Traffic, "", hex(w.traffic))
	w.write(End, "", scheduler)
}

func hex(h *xxhash.Digest) string { return fmt.Sprintf("%016x", h.Sum64()) }

// Digest returns a hash of a run's lines, and so of its traffic. It is equal in equal runs.
func Digest(lines []Line) string {
	h := xxhash.New()
	for _, l := range covered(lines) {
		_, _ = h.WriteString(l.comparable())
	}
	return hex(h)
}

// FirstDifference returns the first line of each run that makes their digests differ.
// It returns "" for a run that has ended by then.
func FirstDifference(a, b []Line) (inA, inB string) {
	a, b = covered(a), covered(b)
	for i := 0; inA == inB && i < max(len(a), len(b)); i++ {
		inA, inB = "", ""
		if i < len(a) {
			inA = a[i].comparable()
		}
		if i < len(b) {
			inB = b[i].comparable()
		}
	}
	if inA == inB {
		return "", ""
	}
	return inA, inB
}

func covered(lines []Line) []Line {
	if end := slices.IndexFunc(lines, func(l Line) bool { return l.Kind == End }); end >= 0 {
		return lines[:end+1]
	}
	return lines
}

// address matches a pointer as package fmt prints it. Shorter numbers are not addresses on the heap.
var address = regexp.MustCompile(`0x[0-9a-f]{7,}`)

// comparable returns the line without addresses and logged stacks, which differ between equal runs.
func (l Line) comparable() string {
	text, _, _ := strings.Cut(l.Text, ` stack="goroutine `)
	if strings.Contains(text, "0x") {
		text = address.ReplaceAllString(text, "0x")
	}
	return fmt.Sprintf("%c %v %s %s\n", l.Kind, l.At, l.Who, text)
}
