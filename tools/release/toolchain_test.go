package main

import "testing"

func TestToolchainWarning(t *testing.T) {
	for v, warns := range map[string]bool{
		"go1.26.8\n": true, "go1.26rc1": true, "go1.26.0 X:jsonv2": true, "go1.26.2-custom": true,
		"go1.26.9\n": false, "go1.26.10": false, "devel go1.28-abcdef": false, "": false,
	} {
		if got := toolchainWarning(v); (got != "") != warns {
			t.Errorf("%q: %q", v, got)
		}
	}
}
