package vsrsim

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
)

// In a lane (a preset for the simulation's options), the same seed gives the same hash and trace.
// A function that observes the events does not change the hash.
func TestSameSeedSameRun_extended(t *testing.T) {
	for i, lane := range Lanes() {
		seed := uint64(i)
		var traces [2]bytes.Buffer
		var hashes [2]uint64
		for i := range 2 {
			res := Run(seed, lane, func(e *Event) { traces[i].WriteString(e.String()); traces[i].WriteByte('\n') })
			hashes[i] = res.Hash
		}
		if hashes[0] != hashes[1] || !bytes.Equal(traces[0].Bytes(), traces[1].Bytes()) {
			t.Fatalf("lane %s seed %d: two runs differ", lane, seed)
		}
		if unwatched := Run(seed, lane); unwatched.Hash != hashes[0] {
			t.Fatalf("lane %s seed %d: an observer changes the run", lane, seed)
		}
		if other := Run(seed+100, lane); other.Hash == hashes[0] {
			t.Fatalf("lane %s: seeds %d and %d have the same hash", lane, seed, seed+100)
		}
	}
}

// The pinned seeds once found a defect. Now their runs must pass.
func TestPinned_extended(t *testing.T) {
	f, err := os.Open("testdata/pinned.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for in := bufio.NewScanner(f); in.Scan(); {
		line, why, _ := strings.Cut(in.Text(), "#")
		if strings.TrimSpace(line) == "" {
			continue
		}
		var lane Lane
		var seed uint64
		if _, err := fmt.Sscan(line, &lane, &seed); err != nil || !lane.Known() {
			t.Fatalf("testdata/pinned.txt: %q: want lane, seed, # and the defect", in.Text())
		}
		t.Run(fmt.Sprintf("%s/%d", lane, seed), func(t *testing.T) {
			t.Parallel()
			if res := Run(seed, lane); res.Failure != nil {
				t.Errorf("found once: %s\nnow: %s\n%s", strings.TrimSpace(why), res.Failure, res.Options)
			}
		})
	}
}

// An option that is off consumes no random numbers that other options use. So a new
// kind of fault does not change old schedules.
func TestRandomStreamsIndependent(t *testing.T) {
	a, b := newRNG(1, "one"), newRNG(1, "two")
	if a.word() == b.word() {
		t.Fatal("two names give the same random numbers")
	}
	c := newRNG(1, "one")
	for range 3 {
		c.chance(0)
	}
	if d := newRNG(1, "one"); c.word() != d.word() {
		t.Fatal("chance(0) draws a random number")
	}
}
