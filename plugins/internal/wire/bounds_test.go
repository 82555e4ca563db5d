package wire

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

var megabyte = make([]byte, 1<<20)

// wordy answers everything with a megabyte, and counts its answers.
type wordy struct {
	fsm.Base
	made atomic.Int64
}

func (m *wordy) Apply(_ context.Context, _ fsm.Batch, results []fsm.Result) error {
	for i := range results {
		results[i].Value = megabyte
	}
	m.made.Add(int64(len(results)))
	return nil
}

func (m *wordy) Query(context.Context, fsm.Query) ([]byte, error) {
	m.made.Add(1)
	return megabyte, nil
}

// A durable plugin makes all results at once, as plugins with earlier SDKs do. The host must not hold them all.
func TestResultsAreDeliveredInPortions(t *testing.T) {
	for _, durable := range []bool{false, true} {
		ours, theirs := net.Pipe()
		m := &wordy{}
		go func() {
			_ = (&Server{machine: m, durable: durable}).serve(t.Context(), newLane(theirs, fsmpb.RequestBytesMax))
		}()
		c := &Client{apply: newLane(ours, fsmpb.ReplyBytesMax)}
		results, delivered := make([]fsm.Result, 70), 0
		err := c.ApplyInPortions(context.Background(), fsm.Batch{Entries: make([]fsm.Entry, len(results))}, results, func(n int) error {
			if made := int(m.made.Load()); !durable && (made-n)<<20 > portion.CallBytes {
				t.Errorf("the plugin has made %d results, and the host has got %d", made, n)
			}
			for _, r := range results[delivered:n] {
				if len(r.Value) != len(megabyte) {
					t.Errorf("a result has %d bytes", len(r.Value))
				}
			}
			delivered = n
			return nil
		}, nil)
		if left := len(results) - delivered; err != nil || left<<20 > portion.HeldBytes || len(results[delivered].Value) != len(megabyte) {
			t.Errorf("durable=%v: %d results were left, %v", durable, left, err)
		}
		ours.Close()
	}
}

// accepting is a listener with one connection.
type accepting struct {
	net.Listener
	conn net.Conn
}

func (l accepting) Accept() (net.Conn, error) { return l.conn, nil }
func (l accepting) Close() error              { return nil }

func TestPluginMakesAnswersOnlyAsTheyAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		defer ours.Close() // the plugin's goroutines must end then
		m := &wordy{}
		go (&Server{machine: m}).acceptQueries(accepting{conn: theirs})
		var queries []byte
		for id := range uint64(16_000) {
			queries = (&queryOut{id: id + 1}).appendMessage(queries)
		}
		if _, err := ours.Write(queries); err != nil {
			t.Fatal(err)
		}
		in := bufio.NewReader(ours)
		for read := range int64(5) {
			time.Sleep(10 * slowAfter)
			if ahead := m.made.Load() - read; ahead < placesMax || ahead > placesMax+3 {
				t.Fatalf("%d answers are made and not read", ahead)
			}
			if _, err := readMessage(in, fsmpb.ReplyBytesMax); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// stuck is a plugin that answers no query over gRPC.
type stuck struct {
	fsmpb.MachineClient
	asked atomic.Int64
}

func (s *stuck) Query(ctx context.Context, _ *fsmpb.QueryRequest, _ ...grpc.CallOption) (*fsmpb.QueryReply, error) {
	s.asked.Add(1)
	<-ctx.Done()
	return nil, io.EOF
}

func TestHostLimitsQueriesOverGRPC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plugin := &stuck{}
		c := &Client{rpc: plugin, life: t.Context(), calls: newPlaces(nil)}
		ctx, cancel := context.WithCancel(t.Context())
		var answers sync.WaitGroup
		answers.Add(1000)
		c.QueryAsync(ctx, make([]fsm.Query, 1000), func(_ int, _ []byte, err error) {
			if !errors.Is(err, context.Canceled) {
				t.Error(err)
			}
			answers.Done()
		})
		for _, want := range []int64{placesMax, 2 * placesMax} {
			if synctest.Wait(); plugin.asked.Load() != want {
				t.Errorf("%d queries run, want %d", plugin.asked.Load(), want)
			}
			time.Sleep(slowAfter)
		}
		cancel()
		answers.Wait()
	})
}
