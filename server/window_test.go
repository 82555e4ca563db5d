package server_test

import (
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"google.golang.org/protobuf/proto"
)

func TestStreamsThatWaitLeaveTheirConnectionOpen(t *testing.T) {
	message, _ := proto.Marshal(calls(false, 500, 1000))
	message = append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	withBudget(t, false, func(t *testing.T, p budgeted) {
		p.cluster.LetClientsWrite("n1")
		shared := p.http.Transport.(*http.Transport).Clone()
		defer shared.CloseIdleConnections()
		shared.Protocols, shared.HTTP2, shared.DisableKeepAlives = new(http.Protocols), &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 10}, false
		shared.Protocols.SetUnencryptedHTTP2(true)
		post := func(ctx context.Context, path, kind string, body io.Reader) (*http.Response, error) {
			req, _ := http.NewRequestWithContext(ctx, "POST", p.base+path, body)
			req.Header = http.Header{"Authorization": {"Bearer admin"}, "Content-Type": {kind}}
			return shared.RoundTrip(req)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var open atomic.Int32
		for n := range int32(10) {
			body, requests := io.Pipe()
			open.Add(1)
			go func() { _, _ = post(ctx, pb.DiarchyStreamProcedure, "application/grpc", body) }() // nobody reads the answers
			go func() {
				defer open.Add(-1)
				for err := error(nil); err == nil; {
					_, err = requests.Write(message)
				}
			}()
			time.Sleep(2 * time.Second)
			soon, cancel := context.WithTimeout(ctx, time.Second)
			resp, err := post(soon, "/grpc.health.v1.Health/Check", "application/json", strings.NewReader("{}"))
			if cancel(); err != nil || resp.StatusCode != http.StatusOK || open.Load() != min(n+1, 7) {
				t.Fatalf("%d of %d streams are open, and the health check gets %v, %v", open.Load(), n+1, resp, err)
			}
		}
	})
}
