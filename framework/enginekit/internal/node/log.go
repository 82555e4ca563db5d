package node

import (
	"slices"

	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// log has the entries after the index "trimmed".
type log struct {
	trimmed, trimmedTerm uint64
	entries              []protocol.Entry
}

// emptyPlacesMax limits how far beyond its end the log can be written.
const emptyPlacesMax = 1 << 16

// entryOverhead is about the memory that an entry takes besides its value.
const entryOverhead = 32

func (l *log) last() uint64 { return l.trimmed + uint64(len(l.entries)) }

// at returns the zero Entry for an index outside the log.
func (l *log) at(index uint64) protocol.Entry {
	switch {
	case index == l.trimmed:
		return protocol.Entry{Term: l.trimmedTerm}
	case index < l.trimmed, index > l.last():
		return protocol.Entry{}
	}
	return l.entries[index-l.trimmed-1]
}

func (l *log) read(from uint64, maxBytes, overhead int) []protocol.Entry {
	if from > l.last() {
		return nil
	}
	rest := l.entries[from-l.trimmed-1:]
	count := 1
	for bytes := len(rest[0].Value) + overhead; count < len(rest) && bytes < maxBytes; count++ {
		bytes += len(rest[count].Value) + overhead
	}
	return slices.Clone(rest[:count])
}

// put needs an index above l.trimmed.
func (l *log) put(index uint64, e protocol.Entry) {
	for l.last() < index {
		l.entries = append(l.entries, protocol.Entry{})
	}
	l.entries[index-l.trimmed-1] = e
}

func (l *log) truncate(after uint64) {
	if after < l.last() {
		l.entries = slices.Delete(l.entries, int(max(after, l.trimmed)-l.trimmed), len(l.entries))
	}
}

// trim needs an index above l.trimmed. It may be beyond the end.
func (l *log) trim(index, term uint64) {
	l.entries = slices.Clone(l.entries[min(index, l.last())-l.trimmed:])
	l.trimmed, l.trimmedTerm = index, term
}
