package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

// answerBytesMax limits the answer of a plain HTTP route. The largest is a node's debug files.
const answerBytesMax = 256 << 20

// get asks a plain HTTP route of the node at addr. If the node refuses, the error is a
// *client.Error.
func (t *target) get(ctx context.Context, addr, path string) ([]byte, error) {
	return t.getIn(ctx, "", addr, path)
}

// getIn is get for an address that a node has told. Only a node of the given cluster answers.
func (t *target) getIn(ctx context.Context, cluster, addr, path string) ([]byte, error) {
	if err := t.checkToken(addr); err != nil {
		return nil, err
	}
	scheme := "http://"
	if t.tls != nil {
		scheme = "https://"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+path, nil)
	if err != nil {
		return nil, err
	}
	if t.token != "" {
		req.Header.Set("Authorization", "Bearer "+t.token)
	}
	if cluster != "" {
		req.Header.Set(pb.ClusterHeader, cluster)
	}
	transport := &http.Transport{TLSClientConfig: t.tls.Clone(), DialContext: t.dial, DisableKeepAlives: true}
	if t.reloadTLS != nil {
		t.reloadTLS(transport.TLSClientConfig)
	}
	answer, err := transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("no answer from %s: %w", addr, err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, answerBytesMax))
	if err != nil {
		return nil, fmt.Errorf("read the answer of %s: %w", addr, err)
	}
	if answer.StatusCode == http.StatusOK {
		return body, nil
	}
	var refusal struct{ Code, Message string }
	if json.Unmarshal(body, &refusal) != nil || refusal.Code == "" {
		return nil, fmt.Errorf("%s answered %s", req.URL, answer.Status)
	}
	return nil, &client.Error{Code: refusal.Code, Message: cmp.Or(refusal.Message, answer.Status)}
}
