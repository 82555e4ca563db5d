package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

// NewToken returns a random access token for AddAccess.
func NewToken() string {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // never fails
	return base64.RawURLEncoding.EncodeToString(b)
}

// ListAccess lists the tokens and certificates with access rules.
func (c *Client) ListAccess(ctx context.Context) ([]*pb.Access, error) {
	res, err := read(ctx, c, &pb.ListAccessRequest{}, pb.DiarchyClient.ListAccess)
	return res.GetAccess(), err
}

// AddAccess makes a token valid, with rules for what it may do. The cluster receives and stores
// only the token's hash. If a.Certificate is set, token must be empty, and the rules are for
// that client certificate. a.Owner may name an access that this one replaces, whose sessions it
// then shares. If the answer is lost, retry.
func (c *Client) AddAccess(ctx context.Context, a *pb.Access, token string) error {
	if (token == "") == (a.GetCertificate() == "") {
		return &Error{Code: pb.CodeInvalid, Message: "expected a token or a certificate, and not both"}
	}
	req := &pb.SetAccessRequest{Access: a}
	if token != "" {
		hash := sha256.Sum256([]byte(token))
		req.TokenSha256 = hash[:]
	}
	_, err := unary(ctx, c, true, req, pb.DiarchyClient.SetAccess)
	return err
}

// UpdateAccess changes an existing token or certificate: its rules if a has any, and its rate limit if
// a has one. A limit of zero removes it. If the answer is lost, retry.
func (c *Client) UpdateAccess(ctx context.Context, a *pb.Access) error {
	change := &pb.Access{Name: a.Name, Rules: a.Rules, RateLimit: a.RateLimit}
	_, err := unary(ctx, c, true, &pb.SetAccessRequest{Access: change}, pb.DiarchyClient.SetAccess)
	return err
}

// RemoveAccess revokes a token or certificate, and ends the open requests that use it.
func (c *Client) RemoveAccess(ctx context.Context, name string) error {
	_, err := unary(ctx, c, false, &pb.RemoveAccessRequest{Name: name}, pb.DiarchyClient.RemoveAccess)
	return err
}
