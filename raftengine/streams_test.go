package raftengine

import (
	"io"
	"net"
	"testing"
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
