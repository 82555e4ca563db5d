package exactjson

import (
	"cmp"
	"encoding/binary"
	"slices"
	"strings"
)

// A ranked stands for a name while names are sorted. Comparing the names themselves would miss the processor's cache each time.
type ranked struct {
	// word has wordBytes of the name, and then how many were left, up to wordBytes+1.
	word  uint64
	index int
}

const (
	wordBytes = 7
	// offsetMax bounds the recursion. Names with a longer common prefix are compared directly.
	offsetMax = 16 * wordBytes
)

// inOrder sorts the indexes of n different names.
func inOrder(n int, name func(index int) string) []ranked {
	all := make([]ranked, n)
	for i := range all {
		all[i].index = i
	}
	sortFrom(all, name, 0)
	return all
}

// sortFrom sorts names that are equal before an offset.
func sortFrom(all []ranked, name func(int) string, offset int) {
	if offset >= offsetMax {
		slices.SortFunc(all, func(a, b ranked) int { return strings.Compare(name(a.index), name(b.index)) })
		return
	}
	for i := range all {
		var word [8]byte
		rest := name(all[i].index)[offset:]
		copy(word[:wordBytes], rest)
		word[wordBytes] = byte(min(len(rest), wordBytes+1))
		all[i].word = binary.BigEndian.Uint64(word[:])
	}
	slices.SortFunc(all, func(a, b ranked) int { return cmp.Compare(a.word, b.word) })
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].word == all[0].word {
			n++
		}
		if n > 1 {
			sortFrom(all[:n], name, offset+wordBytes)
		}
		all = all[n:]
	}
}
