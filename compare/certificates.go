package compare

import (
	"crypto/tls"
	"fmt"
	"path/filepath"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/node/streamnet"
)

// certificates are the TLS files of one cluster. The zero value stands for no TLS.
type certificates struct {
	nodes  []certs.Files
	client *tls.Config
}

// nodeName returns the name of the i-th node, counted from 0. Package dev uses the same names.
func nodeName(i int) string { return fmt.Sprint("n", i+1) }

// newCertificates makes an authority and a certificate for each node in dir, if the work asks for TLS.
func newCertificates(dir string, w Work) (c certificates, err error) {
	if !w.TLS {
		return c, nil
	}
	pair := func(name string) certs.Pair {
		return certs.Pair{Cert: filepath.Join(dir, name+".crt"), Key: filepath.Join(dir, name+".key")}
	}
	ca := pair("ca")
	if err := certs.CreateCA(ca, certs.CAOptions{}); err != nil {
		return c, err
	}
	for i := range w.Nodes {
		own := pair(nodeName(i))
		if err := certs.CreateLeaf(ca, own, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: nodeName(i)}}); err != nil {
			return c, err
		}
		c.nodes = append(c.nodes, certs.Files{CA: ca.Cert, Cert: own.Cert, Key: own.Key})
	}
	s, err := certs.Load(certs.Files{CA: ca.Cert}, nil)
	if err != nil {
		return c, err
	}
	c.client = s.Client()
	return c, nil
}

// block returns the block "tls" for the configuration of the i-th node, or "" without TLS.
func (c certificates) block(i int) string {
	if c.nodes == nil {
		return ""
	}
	f := c.nodes[i]
	return fmt.Sprintf("tls {\n  ca_file   = %s\n  cert_file = %s\n  key_file  = %s\n}\n", dev.Quote(f.CA), dev.Quote(f.Cert), dev.Quote(f.Key))
}

// load returns the settings for the peer port and for the client port of each node, by its name.
func (c certificates) load() (peers map[string]*streamnet.TLS, ports map[string]*tls.Config, err error) {
	peers, ports = map[string]*streamnet.TLS{}, map[string]*tls.Config{}
	for i, files := range c.nodes {
		s, err := certs.LoadNode(files, nodeName(i), nil)
		if err != nil {
			return nil, nil, err
		}
		peers[nodeName(i)], ports[nodeName(i)] = &streamnet.TLS{Server: s.PeerServer(), Client: s.PeerClient()}, s.Server()
	}
	return peers, ports, nil
}
