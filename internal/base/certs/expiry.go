package certs

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"
)

// Validity describes when the certificates in the files expire. The name of an authority is
// the beginning of its certificate's SHA-256 hash, which 'openssl x509 -fingerprint
// -sha256' prints too.
type Validity struct {
	// Expires is when the certificate expires. AuthorityExpires is the earliest expiry of the
	// authorities in its chain, intermediate or root. Both are zero without a certificate.
	Expires, AuthorityExpires time.Time
	Authority                 string
	// Trusted has the names of all authorities in the CA file.
	Trusted []string
	// warnAt is when the warnings about the certificate begin. warnAuthorityAt is when the
	// warnings about its authority begin.
	warnAt, warnAuthorityAt time.Time
}

const (
	// The warnings begin warnBefore the expiry, but not before the last tenth of the lifetime. Issuers
	// of short-lived certificates commonly renew them after two thirds, which must cause no warning.
	warnBefore  = 30 * 24 * time.Hour
	warnDivisor = 10
	// warnEvery is the time between two warnings in the log.
	warnEvery = 24 * time.Hour
)

func nameOf(c *x509.Certificate) string {
	hash := sha256.Sum256(c.Raw)
	return hex.EncodeToString(hash[:4])
}

// set fills in the fields for the certificate of a node or client. Of several chains, the one
// that lasts longest counts.
func (v *Validity) set(leaf *x509.Certificate, chains [][]*x509.Certificate) {
	chain := slices.MaxFunc(chains, func(a, b []*x509.Certificate) int {
		return cmp.Or(byExpiry(firstToExpire(a), firstToExpire(b)), byExpiry(a[len(a)-1], b[len(b)-1]))
	})
	ca := firstToExpire(chain)
	v.Expires, v.AuthorityExpires, v.Authority = leaf.NotAfter, ca.NotAfter, nameOf(chain[len(chain)-1])
	v.warnAt, v.warnAuthorityAt = warnTime(leaf), warnTime(ca)
	for _, c := range chain[1:] { // a short-lived intermediate must not hide the end of the root
		if at := warnTime(c); at.Before(v.warnAuthorityAt) {
			v.warnAuthorityAt = at
		}
	}
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }

// firstToExpire returns the authority in a chain that expires first.
func firstToExpire(chain []*x509.Certificate) *x509.Certificate {
	if len(chain) == 1 { // the certificate is its own authority
		return chain[0]
	}
	return slices.MinFunc(chain[1:], byExpiry)
}

func warnTime(c *x509.Certificate) time.Time {
	return c.NotAfter.Add(-min(warnBefore, c.NotAfter.Sub(c.NotBefore)/warnDivisor))
}

// RenewalDue returns when the warnings begin.
func (v *Validity) RenewalDue() time.Time {
	if v.warnAuthorityAt.Before(v.warnAt) {
		return v.warnAuthorityAt
	}
	return v.warnAt
}

// Expired reports whether the certificate or an authority in its chain has expired.
func (v *Validity) Expired(now time.Time) bool {
	return now.After(v.Expires) || now.After(v.AuthorityExpires)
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
