package discovery

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/internal/base/system/subprocess"
)

// execSource runs a command that prints addresses. The command can use a cloud provider's
// API, so this program needs no provider's library.
type execSource struct {
	text    string
	args    []string
	timeout time.Duration
}

func (s *execSource) String() string { return s.text }

func (s *execSource) Addrs(ctx context.Context) ([]string, error) {
	out, err := subprocess.Output(ctx, s.args, s.timeout, sourceBytesMax)
	if err != nil {
		return nil, err
	}
	return parseAddrLines(string(out))
}
