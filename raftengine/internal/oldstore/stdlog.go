//go:build !diarchy_nowal && !diarchy_nooldstores

package oldstore

import (
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
)

// raft-wal imports capnslog by way of etcd. Importing capnslog redirects the standard logger of
// the whole program to capnslog's own format, or to the systemd journal. This undoes that, unless
// a package of the program has chosen an output since.
func init() {
	if !strings.HasPrefix(fmt.Sprintf("%T", log.Writer()), "capnslog.") {
		return
	}
	log.SetOutput(os.Stderr)
	if log.Flags() == 0 {
		log.SetFlags(log.LstdFlags)
	}
	slog.SetDefault(slog.Default()) // if the program has set a handler already, package log writes to it again
}
