//go:build linux

package main

import (
	"strings"
	"testing"
)

func TestTableNamesTheWorstRowsAndThoseThatGrowTooFast(t *testing.T) {
	var all table
	for feature, large := range map[string]float64{"a": 5, "b": 10, "c": 15, "d": 100} {
		r := row{feature: feature, via: "Go", unit: "s", reference: "etcd"}
		all.add(r, 1, 1)
		all.add(r, large, 10)
	}
	all.add(row{feature: "cut short"}, 1, 1)
	var out strings.Builder
	all.print(&out)
	const verdict = `
among the worst: d through Go, 10.0 times etcd
grows faster than its input: d through Go, 100 times
among the worst: c through Go, 1.5 times etcd
among the worst: b through Go, 1.0 times etcd
`
	if got := out.String(); !strings.Contains(got, "| a | Go | 1 | 5 s | etcd | 10 s | 0.50 |\n") || !strings.HasSuffix(got, "\n"+verdict) {
		t.Error(got)
	}
}
