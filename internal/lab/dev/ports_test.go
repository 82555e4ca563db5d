package dev

import (
	"runtime"
	"testing"
)

func TestPortsAreReservedOnce(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("other systems may have no second loopback address to reserve ports on")
	}
	first, err := Port(0, map[int]bool{})
	if err != nil {
		t.Fatal(err)
	}
	// The second call does not know the first port, and no node listens on that port yet.
	second, err := Port(first, map[int]bool{})
	if err != nil || second == first {
		t.Errorf("port %d was given out twice (%v)", first, err)
	}
}
