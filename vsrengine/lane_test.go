package vsrengine

import (
	"bytes"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestLargeFrameCrossesASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		frame := net.Buffers{[]byte("head"), bytes.Repeat([]byte("chunk"), frameBytes/5), nil, []byte("end")}
		want, l := bytes.Join(frame, nil), &lane{dialed: &reader{conn: near}, unsent: frame}
		go func() {
			defer near.Close()
			if err := l.writeRest(); err != nil {
				t.Error(err)
			}
		}()
		var got []byte
		for second := make([]byte, 30_000); ; time.Sleep(time.Second) {
			n, err := far.Read(second)
			if got = append(got, second[:n]...); err != nil {
				break
			}
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%d of %d bytes have arrived", len(got), len(want))
		}
	})
}
