// Package certs creates and loads the TLS certificates of nodes and clients. A cluster has
// one authority, and each node or client has one certificate. The URI diarchy://ROLE/NAME
// in a certificate identifies its holder. So identities do not depend on addresses, and a
// client cannot use its certificate to act as a node.
//
// The package is not a complete PKI: there are no intermediate authorities and no
// revocation lists. So use short-lived certificates and replace them in time; running
// nodes reload changed files. Read identity.go first, then create.go (creating files)
// and load.go (using them). In issue.go, a node that has the authority's key signs its own certificate.
package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Scheme is the scheme of the URI that identifies a certificate's holder.
const Scheme = "diarchy"

// Role says whether a certificate's holder is a node, a client or an administrator.
type Role string

// Roles.
const (
	// RoleNode is a node. Only nodes may connect to peer ports.
	RoleNode Role = "node"
	// RoleClient is a user of the service.
	RoleClient Role = "client"
	// RoleAdmin is a user who may administer the cluster.
	RoleAdmin Role = "admin"
)

func (r Role) valid() bool { return r == RoleNode || r == RoleClient || r == RoleAdmin }

// Identity is the holder of a certificate.
type Identity struct {
	Role Role
	Name string
}

func (id Identity) String() string { return fmt.Sprintf("%s %q", id.Role, id.Name) }

func (id Identity) uri() *url.URL {
	return &url.URL{Scheme: Scheme, Host: string(id.Role), Path: "/" + id.Name}
}

const nameBytesMax = 63

func (id Identity) check() error {
	if !id.Role.valid() {
		return fmt.Errorf("unknown role %q; use node, client or admin", id.Role)
	}
	if id.Name == "" || len(id.Name) > nameBytesMax {
		return fmt.Errorf("the name %q must have 1 to %d characters", id.Name, nameBytesMax)
	}
	for _, c := range id.Name {
		ok := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_' || c == '.'
		if !ok {
			return fmt.Errorf("the name %q may only have letters, digits, '-', '_' and '.'", id.Name)
		}
	}
	return nil
}

// IdentityOf returns the holder of a certificate. The certificate must contain exactly one
// URI with the scheme Scheme, because with two the identity would be ambiguous.
func IdentityOf(c *x509.Certificate) (Identity, error) {
	var found []*url.URL
	for _, u := range c.URIs {
		if u.Scheme == Scheme {
			found = append(found, u)
		}
	}
	if len(found) != 1 {
		return Identity{}, fmt.Errorf("the certificate of %q has %d names of the form %s://node/NAME; expected one: create it with 'diarchy tls cert create'",
			c.Subject.CommonName, len(found), Scheme)
	}
	u := found[0]
	id := Identity{Role: Role(u.Host), Name: strings.TrimPrefix(u.Path, "/")}
	if err := id.check(); err != nil {
		return Identity{}, fmt.Errorf("the certificate's name %s: %w", u, err)
	}
	if *u != *id.uri() {
		return Identity{}, fmt.Errorf("the certificate's name %s is not of the form %s://node/NAME", u, Scheme)
	}
	return id, nil
}

// ErrNotNode is the error of RequireNode for certificates with another role.
var ErrNotNode = errors.New("the certificate is not a node's")

// RequireNode returns the name of the node that holds a certificate. It refuses
// certificates of clients and administrators.
func RequireNode(c *x509.Certificate) (string, error) {
	id, err := IdentityOf(c)
	if err != nil {
		return "", err
	}
	if id.Role != RoleNode {
		return "", fmt.Errorf("%w: it is for %s", ErrNotNode, id)
	}
	return id.Name, nil
}
