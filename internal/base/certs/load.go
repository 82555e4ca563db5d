package certs

import (
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

// Files are the TLS files of a node or client.
type Files struct {
	// CA is a file with the authority's certificate. While the authority is being replaced,
	// the file has the certificates of both authorities.
	CA string
	// Cert and Key may both be empty for a client without a certificate.
	Cert, Key string
}

// FileError is a problem with one of the files.
type FileError struct {
	// Setting is ca_file, ca_key_file, cert_file or key_file.
	Setting string
	Err     error
}

func (e *FileError) Error() string { return e.Err.Error() }
func (e *FileError) Unwrap() error { return e.Err }

// fileBytesMax limits the size of a file; a certificate has about 1 KiB.
const fileBytesMax = 1 << 20

// material is the parsed content of the files at one moment.
type material struct {
	authorities []*x509.Certificate
	roots       *x509.CertPool   // the same, as a pool
	cert        *tls.Certificate // nil for a client without a certificate
	id          Identity
	validity    Validity
	stamps      [3]stamp
	issued      issued // zero if the certificate is from a file
}

// stamp identifies a version of a file.
type stamp struct {
	mtime time.Time
	size  int64
	err   bool
}

// Source provides TLS settings from files. At each handshake it checks the files'
// modification times and reloads changed files. If the new files cannot be used it logs
// a warning, keeps the old content, and tries again. Source is safe for concurrent use.
type Source struct {
	files  Files   // with an issuer, Key is the authority's key
	issuer *issuer // nil if the certificate is from a file
	logger *slog.Logger

	mu   sync.Mutex
	good *material // the content of the last valid files
	seen [3]stamp  // the file versions that were last read, valid or not
	// failure says why those versions are not in use, and tried is when they were last read.
	failure error
	tried   time.Time
	// warned is the time of the latest expiry warning in the log.
	warned time.Time
	// checked is when renew last looked at the certificate.
	checked time.Time
	host    string // see ExpectHost
}

// Load reads the files. Its errors name the file and the problem. The logger may be nil.
func Load(f Files, logger *slog.Logger) (*Source, error) {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	m, err := read(f, time.Now())
	if err != nil {
		return nil, err
	}
	s := &Source{files: f, logger: logger, good: m, seen: m.stamps}
	s.warnOfExpiry(time.Now())
	return s, nil
}

// LoadNode is Load for a node. The files must have a certificate for the node with the
// given name.
func LoadNode(f Files, name string, logger *slog.Logger) (*Source, error) {
	s, err := Load(f, logger)
	if err != nil {
		return nil, err
	}
	if s.good.cert == nil {
		return nil, errors.New("a node needs a certificate and a key (cert_file, key_file); create them with 'diarchy tls cert create'")
	}
	switch id := s.good.id; {
	case id.Role != RoleNode:
		return nil, &FileError{"cert_file", fmt.Errorf("%s: %w: it is for %s", f.Cert, ErrNotNode, id)}
	case id.Name != name:
		return nil, &FileError{"cert_file", fmt.Errorf("%s is the certificate of node %q and this node is %q: create one with 'diarchy tls cert create %s'", f.Cert, id.Name, name, name)}
	}
	return s, nil
}

// Identity returns the holder of the certificate, or the zero Identity if there is no
// certificate.
func (s *Source) Identity() Identity { return s.current().id }

// current reloads the files if they have changed, and returns the content of the last valid
// files.
func (s *Source) current() *material {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.warnOfExpiry(time.Now())
	s.renew(time.Now())
	s.reload(time.Now())
	return s.good
}

// retryEvery limits how often unusable files are read. They can become usable without a new
// stamp: a certificate's validity begins, or a file's permissions are corrected.
const retryEvery = time.Second

// reload needs mu.
func (s *Source) reload(now time.Time) {
	stamps := stampsOf(s.files)
	changed := stamps != s.seen
	if !changed && (s.failure == nil || now.Sub(s.tried) < retryEvery) {
		return
	}
	m, err := s.reread(now)
	if err == nil && s.good.id.Role == RoleNode && m.id != s.good.id {
		err = fmt.Errorf("%s is for another name: expected %s, got %s", s.files.Cert, s.good.id, m.id)
	}
	if err == nil && m.usageWarning() != "" && s.good.usageWarning() == "" {
		err = fmt.Errorf("%s: %s", s.files.Cert, m.usageWarning())
	}
	s.seen, s.tried, s.failure = stamps, now, err
	if err != nil {
		if changed {
			s.logger.Warn("the TLS files have changed and cannot be used; keeping the previous ones, and retrying", "error", err)
		}
		return
	}
	s.logger.Info("reloaded the TLS files", "certificate", cmp.Or(s.files.Cert, s.files.CA))
	s.good, s.warned = m, time.Time{}
	if w := s.hostWarning(); w != "" {
		s.logger.Warn("TLS: "+w, "file", s.files.Cert)
	}
}

// ReloadError says why the files on disk are not in use. It returns nil if they are.
func (s *Source) ReloadError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reload(time.Now())
	return s.failure
}

func (s *Source) reread(now time.Time) (*material, error) {
	if s.issuer != nil {
		return s.issuer.read(now)
	}
	return read(s.files, now)
}

// ExpectHost names the host that a node advertises to clients. If the certificate is not valid for it, Warnings
// says so, and so does the log after a reload.
func (s *Source) ExpectHost(host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.host = host
}

// Warnings describes what is wrong with a certificate that can be used nevertheless.
func (s *Source) Warnings() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := []string{s.good.validity.Warning(time.Now()), s.hostWarning(), s.good.usageWarning()}
	return slices.DeleteFunc(all, func(w string) bool { return w == "" })
}

// usageWarning is for a node's certificate that works in only one direction, as a company's template for servers does.
func (m *material) usageWarning() string {
	if m.cert == nil || m.id.Role != RoleNode {
		return ""
	}
	usages := m.cert.Leaf.ExtKeyUsage
	if len(usages) == 0 || slices.Contains(usages, x509.ExtKeyUsageAny) ||
		slices.Contains(usages, x509.ExtKeyUsageServerAuth) && slices.Contains(usages, x509.ExtKeyUsageClientAuth) {
		return ""
	}
	return "the certificate needs the extended key usages serverAuth and clientAuth, or the nodes cannot connect to each other"
}

// hostWarning needs mu.
func (s *Source) hostWarning() string {
	if s.host == "" || s.good.cert.Leaf.VerifyHostname(s.host) == nil {
		return ""
	}
	return fmt.Sprintf("the certificate is not valid for %s, which this node advertises, so clients cannot fail over to it: "+
		"add that to the certificate, or set client.advertise to a name that it has", s.host)
}

// PeerServer returns the settings for a peer port. Peers must present a certificate from
// this cluster's authority. The caller must check with RequireNode that the certificate
// belongs to a node.
func (s *Source) PeerServer() *tls.Config {
	return s.reloading(func(m *material) *tls.Config {
		return &tls.Config{
			MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{*m.cert},
			ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: m.roots, SessionTicketsDisabled: true,
		}
	})
}

// PeerClient returns the settings for connecting to peer ports. These settings verify
// the peer's authority, validity period and key usage, but not its address, because
// nodes are identified by name. The caller must check that it reached the right node.
func (s *Source) PeerClient() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return s.current().cert, nil
		},
		InsecureSkipVerify: true, // VerifyConnection verifies the certificate, except for the address
		VerifyConnection:   s.verifyServer,
	}
}

func (s *Source) verifyServer(cs tls.ConnectionState) error {
	if len(cs.PeerCertificates) == 0 {
		return errors.New("the peer presented no certificate")
	}
	o := x509.VerifyOptions{Roots: s.current().roots, Intermediates: x509.NewCertPool()}
	for _, c := range cs.PeerCertificates[1:] {
		o.Intermediates.AddCert(c)
	}
	if _, err := cs.PeerCertificates[0].Verify(o); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
	}
	return nil
}

// Server returns the settings for a client port. Client certificates are optional, but
// are verified if presented.
func (s *Source) Server() *tls.Config {
	return s.reloading(func(m *material) *tls.Config {
		c := ClientPortConfig()
		c.Certificates = []tls.Certificate{*m.cert}
		c.ClientAuth, c.ClientCAs = tls.VerifyClientCertIfGiven, m.roots
		c.SessionTicketsDisabled = true
		c.NextProtos = []string{"h2", "http/1.1"}
		return c
	})
}

// Client returns the settings for connecting to client ports. The server's certificate must
// be from this cluster's authority, and valid for the host that was dialed. Client reads
// the authority's file once, when it is called.
func (s *Source) Client() *tls.Config {
	c := ClientPortConfig()
	c.RootCAs = s.current().roots
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if m := s.current(); m.cert != nil {
			return m.cert, nil
		}
		return &tls.Certificate{}, nil // no client certificate
	}
	return c
}

// ReloadingClient is like Client. The function gives a copy of the settings the current authorities, unless the caller
// has chosen others. A callback within the settings could not do that: it would not know which IP address to verify.
func (s *Source) ReloadingClient() (*tls.Config, func(*tls.Config)) {
	c := s.Client()
	first := c.RootCAs.Clone()
	return c, func(next *tls.Config) {
		if first.Equal(next.RootCAs) {
			next.RootCAs = s.current().roots
		}
	}
}

// reloading returns server settings that use the newest valid files for each connection.
func (s *Source) reloading(settings func(*material) *tls.Config) *tls.Config {
	outer := settings(s.current())
	outer.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return settings(s.current()), nil
	}
	return outer
}

func stampsOf(f Files) (out [3]stamp) {
	for i, path := range []string{f.CA, f.Cert, f.Key} {
		if path == "" {
			continue
		}
		fi, err := os.Stat(path)
		if err != nil {
			out[i].err = true
			continue
		}
		out[i] = stamp{mtime: fi.ModTime(), size: fi.Size()}
	}
	return out
}

// read loads all files. It checks that they belong together, and that the certificates are
// valid at the given time.
func read(f Files, now time.Time) (*material, error) {
	m := &material{stamps: stampsOf(f)}
	authorities, err := loadCerts(f.CA)
	if err != nil {
		return nil, &FileError{"ca_file", err}
	}
	m.authorities, m.roots = authorities, x509.NewCertPool()
	for _, c := range authorities {
		if !c.IsCA {
			return nil, &FileError{"ca_file", fmt.Errorf("%s is not a certificate authority (ca_file): it is the certificate of %q", f.CA, c.Subject.CommonName)}
		}
		m.roots.AddCert(c)
		m.validity.Trusted = append(m.validity.Trusted, nameOf(c))
	}
	if f.Cert == "" && f.Key == "" {
		return m, nil
	}
	if f.Cert == "" || f.Key == "" {
		return nil, errors.New("set both cert_file and key_file, or neither: a certificate and its key must be given together")
	}
	return m, m.readLeaf(f, now)
}

func (m *material) readLeaf(f Files, now time.Time) error {
	chain, err := loadCerts(f.Cert)
	if err != nil {
		return &FileError{"cert_file", err}
	}
	key, err := loadKey(f.Key)
	if err != nil {
		return &FileError{"key_file", err}
	}
	leaf := chain[0]
	chains, err := checkLeaf(f, leaf, key, chain[1:], m.roots, now)
	if err != nil {
		return &FileError{"cert_file", err}
	}
	m.validity.set(leaf, chains)
	if m.id, err = IdentityOf(leaf); err != nil {
		return &FileError{"cert_file", fmt.Errorf("%s: %w", f.Cert, err)}
	}
	m.cert = &tls.Certificate{PrivateKey: key, Leaf: leaf}
	for _, c := range chain {
		m.cert.Certificate = append(m.cert.Certificate, c.Raw)
	}
	return nil
}

func checkLeaf(f Files, leaf *x509.Certificate, key crypto.Signer, rest []*x509.Certificate, roots *x509.CertPool, now time.Time) ([][]*x509.Certificate, error) {
	switch {
	case !keyMatches(key, leaf):
		return nil, fmt.Errorf("the key %s does not belong to the certificate %s", f.Key, f.Cert)
	case now.After(leaf.NotAfter):
		return nil, expired(f.Cert, leaf)
	case now.Before(leaf.NotBefore):
		return nil, fmt.Errorf("%s is not valid before %s; is this machine's clock right (%s)?",
			f.Cert, leaf.NotBefore.Format(time.RFC3339), now.Format(time.RFC3339))
	}
	between := x509.NewCertPool()
	for _, c := range rest {
		between.AddCert(c)
	}
	chains, err := leaf.Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	if err != nil {
		return nil, fmt.Errorf("%s is not signed by the authority in %s: %w", f.Cert, f.CA, err)
	}
	return chains, nil
}

func expired(path string, c *x509.Certificate) error {
	return fmt.Errorf("%s expired at %s; create a new one with 'diarchy tls'", path, c.NotAfter.Format(time.RFC3339))
}

func loadCert(path string) (*x509.Certificate, error) {
	all, err := loadCerts(path)
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// loadCerts reads all certificates in a PEM file; there must be at least one.
func loadCerts(path string) ([]*x509.Certificate, error) {
	blocks, err := loadPEM(path, "certificate")
	if err != nil {
		return nil, err
	}
	var all []*x509.Certificate
	for _, b := range blocks {
		if b.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("%s should hold a certificate and holds a %q", path, b.Type)
		}
		c, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s contains a damaged certificate: %w", path, err)
		}
		all = append(all, c)
	}
	return all, nil
}

// loadKey reads a private key in any of the usual PEM formats.
func loadKey(path string) (crypto.Signer, error) {
	blocks, err := loadPEM(path, "private key")
	if err != nil {
		return nil, err
	}
	var key any
	switch b := blocks[len(blocks)-1]; b.Type { // the last block, because openssl writes EC PARAMETERS before the key
	case "PRIVATE KEY":
		key, err = x509.ParsePKCS8PrivateKey(b.Bytes)
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(b.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(b.Bytes)
	default:
		return nil, fmt.Errorf("%s should hold a private key and holds a %q", path, b.Type)
	}
	if err != nil {
		return nil, fmt.Errorf("%s contains a damaged key: %w", path, err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("%s contains a key that cannot sign (%T)", path, key)
	}
	return signer, nil
}

// keyMatches reports whether key is the private key of certificate c.
func keyMatches(key crypto.Signer, c *x509.Certificate) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(c.PublicKey)
}

func loadPEM(path, what string) ([]*pem.Block, error) {
	if path == "" {
		return nil, fmt.Errorf("no %s file is given", what)
	}
	text, err := textfile.Read(path, fileBytesMax)
	if err != nil && !errors.Is(err, textfile.ErrEncoding) { // such a file has no blocks
		return nil, fmt.Errorf("read the %s %s: %w", what, path, pathCause(err))
	}
	// If files were joined and the first had no newline at its end, package pem would skip both blocks.
	text = strings.ReplaceAll(strings.ReplaceAll(text, "\ufeff", ""), "----------BEGIN", "-----\n-----BEGIN")
	blocks := pemBlocks(text)
	if len(blocks) == 0 { // not before: an authority may have been indented to turn it off
		blocks = pemBlocks(textfile.TrimLines(text))
	}
	if len(blocks) == 0 {
		return nil, fmt.Errorf("%s is not a PEM file; expected a %s, as text in UTF-8. If it is in DER or PKCS #12, "+
			"convert it to PEM with 'openssl x509', 'openssl pkey' or 'openssl pkcs12'", path, what)
	}
	return blocks, nil
}

func pemBlocks(text string) (blocks []*pem.Block) {
	for b, rest := pem.Decode([]byte(text)); b != nil; b, rest = pem.Decode(rest) {
		blocks = append(blocks, b)
	}
	return blocks
}
