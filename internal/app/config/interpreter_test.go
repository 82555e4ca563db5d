//go:build unix

package config

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMissingInterpreterIsAWarning(t *testing.T) {
	for program, missing := range map[string]string{
		"#!/no/python3\nPK":                   "/no/python3",
		"#! /no/node --enable-source-maps\n1": "/no/node",
		"#!/bin/sh\n":                         "",
		"#!\n":                                "",
		"\x7fELF":                             "",
	} {
		p := Plugin{Name: "p", Path: filepath.Join(t.TempDir(), "p"), SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(program)))}
		if err := os.WriteFile(p.Path, []byte(program), 0o700); err != nil {
			t.Fatal(err)
		}
		var k checker
		k.plugin(&p)
		if missing == "" && len(k.ps) > 0 || missing != "" && (len(k.ps.Warnings()) != 1 || !strings.Contains(k.ps[0].Message, missing+":")) {
			t.Errorf("%q: %v", program, k.ps)
		}
	}
}
