package raftengine

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTransferredCountsTheRequestUnderWay(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	go func() {
		_, _ = io.CopyN(io.Discard, far, 3*progressBytes)
		_, _ = far.Write([]byte{1})
	}()
	c := &layerConn{Conn: near, layer: &streamLayer{term: func() uint64 { return 1 }}, to: "b"}
	if n, err := c.Write(make([]byte, 3*progressBytes)); err != nil || c.layer.transferred("b") != int64(n) {
		t.Errorf("before the response: %d, %v", c.layer.transferred("b"), err)
	}
	if _, err := c.Read(make([]byte, 1)); err != nil || c.layer.transferred("b") != 0 {
		t.Errorf("after the response: %d, %v", c.layer.transferred("b"), err)
	}
}

// One connection carries two large requests, each of which takes longer than the timeout. The term ends during the second.
func TestTimeoutGrowsOnlyWhileTheTermLasts(t *testing.T) {
	for name, begin := range map[string]func(*layerConn, time.Time) error{
		"single": (*layerConn).SetDeadline, "pipeline": (*layerConn).SetWriteDeadline,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, far := net.Pipe()
				defer near.Close()
				go func() { _, _ = io.Copy(io.Discard, far) }()
				term := uint64(7)
				link := slowStreams{perSecond: 2 * progressBytes / int(transportTimeout/time.Second), sent: new(atomic.Int64)}
				c := &layerConn{Conn: slowConn{near, link}, layer: &streamLayer{term: func() uint64 { return term }}, to: "b"}
				request := make([]byte, 8*progressBytes)

				_ = begin(c, time.Now().Add(transportTimeout))
				if _, err := c.Write(request); err != nil {
					t.Errorf("within its term: %v", err)
				}
				_ = begin(c, time.Now().Add(transportTimeout))
				term++
				if _, err := c.Write(request); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("after its term: %v", err)
				}
			})
		})
	}
}
