package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/server/servertest"
)

// fullDisk fails each backup after a while, so that the timeout comes in the middle of an attempt.
type fullDisk struct{ service.Service }

func (fullDisk) Backup(context.Context, string, io.Writer) (service.SnapshotReport, error) {
	time.Sleep(3 * time.Second) // in the bubble
	return service.SnapshotReport{}, errors.New("no space left on device")
}

func TestBackupThatNeverBeginsNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		l, err := network.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s, err := server.New(server.Config{Service: fullDisk{servertest.New(1).Node(0)}})
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = s.Serve(l) }()
		defer time.Sleep(time.Minute) // the last attempt ends
		defer s.Close(t.Context())
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			return network.Dialer("127.0.0.2")(ctx, addr)
		}
		node, err := (&target{dial: dial, timeout: 8 * time.Second}).at(l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		_, err = clusterClient{node}.Backup(t.Context(), servertest.GroupName, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "no space") || strings.Contains(err.Error(), "leader") {
			t.Errorf("got %v", err)
		}
	})
}
