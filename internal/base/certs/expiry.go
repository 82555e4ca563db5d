package certs

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"time"
)

// Validity describes when the certificates in the files expire. The name of an authority is
// the beginning of its certificate's SHA-256 hash, which 'openssl x509 -fingerprint
// -sha256' prints too.
type Validity struct {
	// Expires is when the certificate expires. AuthorityExpires is when its authority's
	// certificate expires. Both are zero without a certificate.
	Expires, AuthorityExpires time.Time
	Authority                 string
	// Trusted has the names of all authorities in the CA file.
	Trusted []string
	// warnAt is when the warnings about the certificate begin. warnAuthorityAt is when the
	// warnings about its authority begin.
	warnAt, warnAuthorityAt time.Time
}

const (
	// warnBefore is how long before the expiry the warnings begin. For a certificate that is
	// valid for less than three times warnBefore, the warnings begin in the last third of
	// the certificate's validity.
	warnBefore = 30 * 24 * time.Hour
	// warnEvery is the time between two warnings in the log.
	warnEvery = 24 * time.Hour
)

func nameOf(c *x509.Certificate) string {
	hash := sha256.Sum256(c.Raw)
	return hex.EncodeToString(hash[:4])
}

// set fills in the fields for the certificate of a node or client. If several authorities
// have signed it, the authority that expires last counts.
func (v *Validity) set(leaf *x509.Certificate, chains [][]*x509.Certificate) {
	var ca *x509.Certificate
	for _, chain := range chains {
		if root := chain[len(chain)-1]; ca == nil || root.NotAfter.After(ca.NotAfter) {
			ca = root
		}
	}
	v.Expires, v.AuthorityExpires, v.Authority = leaf.NotAfter, ca.NotAfter, nameOf(ca)
	v.warnAt, v.warnAuthorityAt = warnTime(leaf), warnTime(ca)
}

func warnTime(c *x509.Certificate) time.Time {
	return c.NotAfter.Add(-min(warnBefore, c.NotAfter.Sub(c.NotBefore)/3))
}

// Warning describes what expires soon or has already expired. It returns "" if there is
// nothing to warn about.
func (v *Validity) Warning(now time.Time) string {
	switch {
	case v.Expires.IsZero():
		return ""
	case !now.Before(v.warnAuthorityAt): // a new certificate would not help, because its authority expires too
		return fmt.Sprintf("the authority that signed the certificate expires on %s: replace it ('diarchy tls status' shows how far that is)",
			v.AuthorityExpires.Format(time.DateOnly))
	case !now.Before(v.warnAt):
		return fmt.Sprintf("the certificate expires on %s: create a new one with 'diarchy tls cert create'", v.Expires.Format(time.DateOnly))
	}
	return ""
}

// Validity describes when the certificates in the current files expire.
func (s *Source) Validity() Validity { return s.current().validity }

// warnOfExpiry logs the current Warning, at most once a day. The caller holds mu, unless no
// other goroutine has s yet.
func (s *Source) warnOfExpiry(now time.Time) {
	if w := s.good.validity.Warning(now); w != "" && now.Sub(s.warned) >= warnEvery {
		s.warned = now
		s.logger.Warn("TLS: "+w, "file", cmp.Or(s.files.Cert, s.files.CA))
	}
}
