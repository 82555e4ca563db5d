//go:build unix

package framework_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestRecoverAsRootKeepsTheOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	const user = 4711
	s := newStoppedSurvivor(t)
	s.must(os.Chown(s.groupDir, user, user))
	_, err := s.recover(nil)
	s.must(err)
	s.must(filepath.Walk(s.groupDir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != user {
			t.Errorf("the node's user cannot open %s", name)
		}
		return err
	}))
}
