package replica

import (
	"archive/tar"
	"bytes"
	"strings"
)

// DescribeFile says which of Diarchy's archives a file is, and which commands take it. It returns ""
// for any other file. The argument is the start of the file; 4 KiB are enough. A command that
// cannot use a file shows this text, so that nobody takes a good backup for a damaged one.
func DescribeFile(head []byte) (what string, isGroupBackup bool) {
	first := "" // the name of the archive's first file
	if h, err := tar.NewReader(bytes.NewReader(head)).Next(); err == nil {
		first = h.Name
	}
	switch {
	case first == metaFile:
		return "a backup of one group: 'diarchy group snapshot inspect' and 'diarchy group snapshot restore' take it", true
	case first == "backup.json":
		return "a backup of a cluster: 'diarchy backup inspect' and 'diarchy backup restore' take it, and --group restores one of its groups", false
	case strings.HasPrefix(first, "group.json"), strings.HasPrefix(first, "replica/"):
		return "a replica's directory that 'diarchy group recover' has set aside, and no command restores it: unpack it with tar, and 'diarchy journal inspect' reads its journal", false
	case bytes.HasPrefix(head, []byte(exportMagic)):
		return "an export of a group: 'diarchy plugin replay' takes it, and its --save-backup makes a backup", false
	case bytes.HasPrefix(head, []byte("age-encryption.org/")):
		return "encrypted with age: 'diarchy backup inspect' and 'diarchy backup restore' take a cluster's backup with --identity, and 'age --decrypt' opens any other", false
	case bytes.HasPrefix(head, []byte("\x1f\x8b\x08")):
		return "compressed with gzip, like a bundle of 'diarchy debug': if it is a backup, unpack it with gunzip first", false
	}
	return "", false
}
