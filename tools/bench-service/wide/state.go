//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A stock is an item of the project from 'diarchy plugin new'.
type stock struct {
	Count   int       `json:"count"`
	Changed time.Time `json:"changed,omitzero"`
}

// An order has pointers and slices, which a capture must follow.
type order struct {
	Customer string
	Lines    []line
	Paid     *time.Time
}

type line struct {
	Item  string
	Price float64
}

// measureState saves and loads states in Go, without a node.
func (b *bench) measureState(_ context.Context, n int) error {
	at := func(i int) time.Time { return time.Unix(1_800_000_000, int64(i)*1_234_567).UTC() }
	stocks, orders := map[string]stock{}, map[int]*order{}
	for i := range n {
		stocks[fmt.Sprint("item-", i*7919%1_000_000_007)] = stock{i, at(i)}
	}
	if err := measureValue(&b.table, "flat items", stocks); err != nil {
		return err
	}
	for i := range n / 4 {
		orders[i] = &order{fmt.Sprint("Müller & Söhne ", i), []line{{"tea", 3.5}, {"cups", float64(i) / 100}}, new(at(i))}
	}
	return measureValue(&b.table, "nested items", orders)
}

func measureValue[K comparable, V any](t *table, what string, state map[K]V) (err error) {
	timed := func(work func() error) float64 {
		runtime.GC()
		took, failure := seconds(work)
		err = errors.Join(err, failure)
		return took
	}
	var want []byte
	var snapshot fsm.Snapshot
	marshal := timed(func() (err error) { want, err = json.Marshal(state); return err })
	capture := timed(func() (err error) { snapshot, err = fsm.SnapshotJSON(state); return err })
	if err != nil {
		return err
	}
	got := bytes.NewBuffer(make([]byte, 0, len(want)))
	write := timed(func() error { _, err := snapshot.WriteTo(got); return err })
	snapshot.Release()
	if !bytes.Equal(got.Bytes(), want) {
		return fmt.Errorf("the snapshot of %s is not their JSON", what)
	}
	unmarshal := timed(func() error { return json.Unmarshal(want, new(map[K]V)) })
	load := timed(func() error {
		loaded, err := fsm.RestoreJSON[map[K]V](got)
		return errors.Join(err, expectCount("the restored state", len(loaded), len(state)))
	})
	t.add(row{feature: "capture " + what + ", while commands wait", via: "Go", unit: "s", reference: "json.Marshal"}, capture, marshal)
	t.add(row{feature: "capture and write " + what, via: "Go", unit: "s", reference: "json.Marshal"}, capture+write, marshal)
	t.add(row{feature: "load " + what, via: "Go", unit: "s", reference: "json.Unmarshal"}, load, unmarshal)
	return err
}
