package cli

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

const (
	// debugDialTimeout leaves time to try the given address after a node's own, which a firewall may hide.
	debugDialTimeout = 5 * time.Second
	// debugTriesPerNode times the number of nodes is how often an address is asked for one node. A load
	// balancer that chooses at random then misses the node less than once in 20,000 times.
	debugTriesPerNode = 10
)

// debugPart is one node's part of the bundle: a tar archive, or the reason why it is
// missing.
type debugPart struct {
	node string
	data []byte
	err  error
}

// debugParts asks all nodes at once.
func (t *target) debugParts(ctx context.Context, nodes []*pb.NodeInfo, seconds int) []debugPart {
	parts := make([]debugPart, len(nodes))
	cluster := "" // stays so while the cluster forms: there is no id to check
	for _, n := range nodes {
		if n.GetSelf() && n.GetCluster() != pb.NoCluster {
			cluster = n.GetCluster()
		}
	}
	brief := *t
	if brief.dial == nil {
		brief.dial = (&net.Dialer{Timeout: debugDialTimeout}).DialContext
	}
	f := debugFetcher{target: &brief, cluster: cluster, seconds: seconds, tries: debugTriesPerNode * len(nodes)}
	var all sync.WaitGroup
	for i, n := range nodes {
		all.Go(func() {
			parts[i].node = cmp.Or(n.GetName(), n.GetId())
			parts[i].data, parts[i].err = f.fetch(ctx, n)
		})
	}
	all.Wait()
	return parts
}

// A debugFetcher gets the parts of a bundle. Any address may be a load balancer's, and lead to any node.
type debugFetcher struct {
	target         *target
	cluster        string
	seconds, tries int
}

// fetch tries the node's own address and the given one. If both fail, it returns the first error.
func (f debugFetcher) fetch(ctx context.Context, n *pb.NodeInfo) (_ []byte, first error) {
	addrs := []string{n.GetClientAddr(), f.target.addr}
	if n.GetSelf() {
		slices.Reverse(addrs)
	}
	for _, addr := range slices.Compact(addrs) {
		part, err := f.fetchAt(ctx, addr, n.GetId())
		if err == nil {
			return part, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}

func (f debugFetcher) fetchAt(ctx context.Context, addr, id string) (part []byte, err error) {
	if addr == "" {
		return nil, errors.New("its client address is not known")
	}
	path := fmt.Sprintf("/v1/debug?seconds=%d", f.seconds)
	for range f.tries {
		part, err = f.target.getIn(ctx, f.cluster, addr, path+"&node_id="+url.QueryEscape(id))
		if client.CodeOf(err) == pb.CodeInvalid {
			part, err = f.fetchFromEarlierRelease(ctx, addr, path, id)
		}
		if err == nil {
			err = checkPart(part, id)
		}
		if client.CodeOf(err) != pb.CodeNotFound {
			break
		}
	}
	return part, err
}

// fetchFromEarlierRelease does without node_id. It first asks who answers, because a node takes one profile at a time.
func (f debugFetcher) fetchFromEarlierRelease(ctx context.Context, addr, path, id string) ([]byte, error) {
	status, err := f.target.getIn(ctx, f.cluster, addr, "/v1/status")
	if err != nil {
		return nil, err
	}
	if err := checkStatusIsOf(bytes.NewReader(status), id); err != nil {
		return nil, err
	}
	return f.target.getIn(ctx, f.cluster, addr, path)
}

// checkPart returns an error unless a part is whole and from the node with the given id.
func checkPart(part []byte, id string) error {
	if err := copyPart(tar.NewWriter(io.Discard), ".", part); err != nil {
		return err
	}
	in := tar.NewReader(bytes.NewReader(part))
	for h, err := in.Next(); err == nil; h, err = in.Next() {
		if h.Name == "status.json" {
			return checkStatusIsOf(in, id)
		}
	}
	return errors.New("its answer lacks status.json, which says whose it is")
}

func checkStatusIsOf(status io.Reader, id string) error {
	var s struct{ Node struct{ ID, Name string } }
	if err := json.NewDecoder(status).Decode(&s); err != nil {
		return fmt.Errorf("its status is damaged: %w", err)
	}
	if s.Node.ID != id {
		return &client.Error{Code: pb.CodeNotFound, Message: "the request has reached another node, " + s.Node.Name}
	}
	return nil
}
