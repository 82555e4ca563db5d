package compare

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

// Etcd is a running etcd cluster. Comparisons use it as an external reference. Clients talk to
// its leader directly over a few shared gRPC connections without TLS, which is etcd's fastest
// setup. All keys of a comparison are under one prefix and are deleted afterwards.
type Etcd struct {
	Name      string
	Endpoints []string // host:port
}

// etcdConns is the number of connections to the leader. etcd is slower with a single
// connection.
const etcdConns = 8

// Contestant describes the etcd cluster as a participant in a comparison.
func (e Etcd) Contestant() Contestant {
	return Contestant{
		Engine: Engine{Name: e.Name, Outside: true, Settings: map[string]string{"endpoints": strings.Join(e.Endpoints, ",")}},
		Start:  e.start,
	}
}

// etcdCluster implements Cluster. It uses only the keys under one prefix of a running etcd.
type etcdCluster struct {
	endpoints []string
	prefix    string
	conns     []*grpc.ClientConn // to the leader
	next      atomic.Uint64
}

// Check returns an error if the etcd's leader cannot be reached.
func (e Etcd) Check(ctx context.Context) error {
	c, err := e.start(ctx, "", Work{})
	if err == nil {
		err = c.Close(ctx)
	}
	return err
}

func (e Etcd) start(ctx context.Context, _ string, _ Work) (Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, opWithin)
	defer cancel()
	c := &etcdCluster{endpoints: e.Endpoints, prefix: fmt.Sprintf("diarchy-compare/%d/", time.Now().UnixNano())}
	leader, err := c.leader(ctx)
	for i := 0; err == nil && i < etcdConns; i++ {
		var conn *grpc.ClientConn
		if conn, err = dialEtcd(leader); err == nil {
			c.conns = append(c.conns, conn)
		}
	}
	if err != nil {
		c.hangUp()
		return nil, err
	}
	return c, nil
}

func dialEtcd(addr string) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(rawCodec{})))
}

// leader asks each endpoint whether it is the leader.
func (c *etcdCluster) leader(ctx context.Context) (string, error) {
	var errs []error
	for _, addr := range c.endpoints {
		conn, err := dialEtcd(addr)
		if err != nil {
			return "", err
		}
		var answer []byte
		err = conn.Invoke(ctx, "/etcdserverpb.Maintenance/Status", []byte{}, &answer)
		_ = conn.Close()
		if err != nil {
			errs = append(errs, fmt.Errorf("etcd at %s: %w", addr, err))
			continue
		}
		status := fieldsOf(answer)
		if self := fieldsOf(status.bytes(1)).number(2); self != 0 && self == status.number(4) {
			return addr, nil
		}
	}
	return "", errors.Join(append(errs, errors.New("none of the endpoints is etcd's leader: list all members"))...)
}

// Client implements Cluster.
func (c *etcdCluster) Client() (Client, error) { return etcdClient{c}, nil }

// Trouble implements Cluster.
func (c *etcdCluster) Trouble() string { return "" }

// Usage implements Cluster. It reads the members' metrics, if the members serve metrics at the
// client address.
func (c *etcdCluster) Usage(ctx context.Context) ([]Usage, error) {
	out := make([]Usage, 0, len(c.endpoints))
	for _, addr := range c.endpoints {
		u := Usage{Node: addr}
		get := func(ctx context.Context, path string) (*http.Response, error) {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
			if err != nil {
				return nil, err
			}
			return http.DefaultClient.Do(req)
		}
		_ = eachMetric(ctx, get, func(name, _ string, v float64) { u.takeEtcd(name, v) })
		out = append(out, u)
	}
	return out, nil
}

// takeEtcd stores the value of a metric. The parameter "name" is etcd's name for it.
func (u *Usage) takeEtcd(name string, v float64) {
	u.take(name, false, v)
	switch name {
	case "etcd_server_is_leader":
		u.Leader, u.Known = v == 1, u.Known|KnowsLeader
	case "etcd_network_peer_sent_bytes_total":
		u.WireBytes, u.Known = u.WireBytes+v, u.Known|KnowsWireBytes
	case "etcd_disk_wal_fsync_duration_seconds_count":
		u.Fsyncs, u.Known = v, u.Known|KnowsFsyncs
	}
}

// Close implements Cluster.
func (c *etcdCluster) Close(ctx context.Context) error {
	defer c.hangUp()
	// The range ends at the first key after those with the prefix: '0' is the character after '/'.
	request := appendBytes(appendBytes(nil, 1, c.prefix), 2, c.prefix[:len(c.prefix)-1]+"0")
	_, err := c.call(ctx, "DeleteRange", request)
	return err
}

func (c *etcdCluster) hangUp() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	http.DefaultClient.CloseIdleConnections()
}

func (c *etcdCluster) call(ctx context.Context, method string, request []byte) (message, error) {
	var answer []byte
	err := c.conns[c.next.Add(1)%uint64(len(c.conns))].Invoke(ctx, "/etcdserverpb.KV/"+method, request, &answer)
	if err == nil {
		return fieldsOf(answer), nil
	}
	code := pb.CodeInternal
	switch status.Code(err) {
	case codes.Unavailable:
		code = pb.CodeUnavailable
	case codes.DeadlineExceeded, codes.Canceled:
		code = pb.CodeDeadline
	}
	return nil, &client.Error{Code: code, Happened: client.Maybe, Message: err.Error()}
}

// etcdClient can be used by any number of callers at once.
type etcdClient struct{ *etcdCluster }

// Close implements Client. It closes nothing, because the connections belong to the
// cluster.
func (etcdClient) Close() error { return nil }

// Do implements Client. A key's version serves as its counter, since it counts the key's
// writes.
func (c etcdClient) Do(ctx context.Context, op Op) (Answer, error) {
	key := appendBytes(nil, 1, c.prefix+op.Key)
	switch op.Kind {
	case Put, Add:
		request := appendBytes(key, 2, string(op.Value))
		if op.Kind == Add {
			request = appendNumber(request, 4, 1) // prev_kv: return the previous entry
		}
		m, err := c.call(ctx, "Put", request)
		return Answer{Order: fieldsOf(m.bytes(1)).number(3), Number: int64(fieldsOf(m.bytes(2)).number(4)) + 1}, err
	case Get, Count, Scan:
		request := key
		if op.Kind == Scan {
			request = appendNumber(appendBytes(request, 2, "\x00"), 3, ScanItems)
		}
		if op.Level != "" && op.Level != "linearizable" {
			request = appendNumber(request, 7, 1)
		}
		m, err := c.call(ctx, "Range", request)
		found := fieldsOf(m.bytes(2))
		return Answer{Found: found != nil, Value: found.bytes(5), Number: int64(found.number(4))}, err
	}
	return Answer{}, fmt.Errorf("no operation %q on etcd", op.Kind)
}

// message is a protobuf message decoded without a schema. If several fields have the same
// number, only the first is kept.
type message map[protowire.Number]field

type field struct {
	number uint64
	bytes  []byte
}

// fieldsOf decodes a message as far as possible. It returns nil if there are no fields.
func fieldsOf(b []byte) message {
	var m message
	for len(b) > 0 {
		n, kind, size := protowire.ConsumeTag(b)
		if size < 0 {
			return m
		}
		b = b[size:]
		var f field
		switch kind {
		case protowire.VarintType:
			f.number, size = protowire.ConsumeVarint(b)
		case protowire.BytesType:
			f.bytes, size = protowire.ConsumeBytes(b)
		default:
			size = protowire.ConsumeFieldValue(n, kind, b)
		}
		if size < 0 {
			return m
		}
		b = b[size:]
		if m == nil {
			m = message{}
		}
		if _, ok := m[n]; !ok {
			m[n] = f
		}
	}
	return m
}

func (m message) number(n protowire.Number) uint64 { return m[n].number }
func (m message) bytes(n protowire.Number) []byte  { return m[n].bytes }

func appendBytes(b []byte, n protowire.Number, v string) []byte {
	return protowire.AppendString(protowire.AppendTag(b, n, protowire.BytesType), v)
}

func appendNumber(b []byte, n protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, n, protowire.VarintType), v)
}

// rawCodec makes gRPC send and return messages as bytes, which the caller encodes and decodes.
type rawCodec struct{}

var _ encoding.Codec = rawCodec{}

func (rawCodec) Name() string                  { return "proto" }
func (rawCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }
func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = append([]byte(nil), data...)
	return nil
}
