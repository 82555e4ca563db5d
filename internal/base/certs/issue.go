package certs

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"
)

const (
	// A certificate that a node has issued is valid for issuedValidity. It is renewed after renewAfter, which is long before
	// the warnings of its expiry begin.
	issuedValidity = 90 * 24 * time.Hour
	renewAfter     = 30 * 24 * time.Hour
	// It is backdated, because the clock of a server that has just booted may be ahead. Apple's systems refuse a
	// certificate that spans more than 825 days.
	backdatedBy = 300 * 24 * time.Hour
	// checkEvery limits how often handshakes make the node list its addresses.
	checkEvery = 5 * time.Second
)

// An issuer signs a node's own certificates.
type issuer struct {
	ca    Pair
	id    Identity
	hosts func() []string
}

// issued is what the renewal of a certificate needs. It has the authority's key, so a file that goes missing lets nothing expire.
type issued struct {
	by      *x509.Certificate
	key     crypto.Signer
	hosts   []string
	renewAt time.Time
}

// SelfIssue is like LoadNode, for a node that has the authority's key. The file ca.Cert may have further authorities.
// The certificate and its key exist only in memory. It is issued again when it gets old, when one of the two files changes,
// and when the function returns other names or addresses.
func SelfIssue(ca Pair, name string, hosts func() []string, logger *slog.Logger) (*Source, error) {
	is := &issuer{ca: ca, id: Identity{RoleNode, name}, hosts: hosts}
	if err := is.id.check(); err != nil {
		return nil, err
	}
	m, err := is.read(time.Now())
	if err != nil {
		return nil, err
	}
	return &Source{files: is.files(), issuer: is, logger: cmp.Or(logger, slog.New(slog.DiscardHandler)), good: m, seen: m.stamps}, nil
}

func (is *issuer) files() Files { return Files{CA: is.ca.Cert, Key: is.ca.Key} }

// read loads the authority's files, and issues a certificate.
func (is *issuer) read(now time.Time) (*material, error) {
	stamps := stampsOf(is.files())
	m, err := read(Files{CA: is.ca.Cert}, now)
	if err != nil {
		return nil, err
	}
	m.stamps, m.id = stamps, is.id
	if m.issued.key, err = loadKey(is.ca.Key); err != nil {
		return nil, &FileError{"ca_key_file", err}
	}
	for _, c := range m.authorities { // an authority that was extended has two certificates for one key
		if keyMatches(m.issued.key, c) && (m.issued.by == nil || c.NotAfter.After(m.issued.by.NotAfter)) {
			m.issued.by = c
		}
	}
	if m.issued.by == nil {
		return nil, &FileError{"ca_key_file", fmt.Errorf("the key %s belongs to no authority in %s: add its certificate to that file", is.ca.Key, is.ca.Cert)}
	}
	return is.issue(*m, is.hosts(), now)
}

// issue returns m with a new certificate.
func (is *issuer) issue(m material, hosts []string, now time.Time) (*material, error) {
	ca := m.issued.by
	if err := checkAuthority(is.ca, ca, m.issued.key, now); err != nil {
		return nil, err
	}
	o := LeafOptions{Identity: is.id, Valid: issuedValidity, Now: now}
	for _, host := range hosts {
		if ip, err := netip.ParseAddr(host); err == nil {
			o.IPs = append(o.IPs, ip.AsSlice())
		} else {
			o.DNS = append(o.DNS, strings.TrimSuffix(host, "."))
		}
	}
	t, err := leafTemplate(ca, o)
	if err != nil {
		return nil, err
	}
	if t.NotBefore = now.Add(-backdatedBy); t.NotBefore.Before(ca.NotBefore) {
		t.NotBefore = ca.NotBefore
	}
	der, key, err := certify(t, ca, m.issued.key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate for %q: %w", hosts, err)
	}
	chains, err := checkLeaf(Files{CA: is.ca.Cert, Cert: "the certificate that this node has issued"}, leaf, key, nil, m.roots, now)
	if err != nil {
		return nil, err
	}
	m.validity.set(leaf, chains)
	m.cert = &tls.Certificate{Certificate: append([][]byte{der}, intermediates(ca, m.authorities)...), PrivateKey: key, Leaf: leaf}
	m.issued.hosts, m.issued.renewAt = hosts, now.Add(renewAfter).Round(0) // by the wall clock, like the expiry
	return &m, nil
}

// intermediates returns the chain from an authority up to its root, without that. A client may trust only the root.
func intermediates(ca *x509.Certificate, known []*x509.Certificate) (chain [][]byte) {
	for len(chain) < len(known) && !bytes.Equal(ca.RawIssuer, ca.RawSubject) {
		chain = append(chain, ca.Raw)
		i := slices.IndexFunc(known, func(parent *x509.Certificate) bool { return ca.CheckSignatureFrom(parent) == nil })
		if i < 0 {
			break
		}
		ca = known[i]
	}
	return chain
}

// renew issues the certificate again if that is due. Every handshake calls it first, so it needs no timer. The caller holds mu.
func (s *Source) renew(now time.Time) {
	if s.issuer == nil || now.Sub(s.checked) < checkEvery {
		return
	}
	s.checked = now
	hosts := s.issuer.hosts()
	if now.Before(s.good.issued.renewAt) && slices.Equal(hosts, s.good.issued.hosts) {
		return
	}
	m, err := s.issuer.issue(*s.good, hosts, now)
	if err != nil {
		s.logger.Warn("cannot renew this node's TLS certificate; keeping the previous one", "error", err)
		return
	}
	s.logger.Info("renewed this node's TLS certificate", "hosts", hosts)
	s.good = m
}
