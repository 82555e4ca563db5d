package certs

import (
	"cmp"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
	"time"
)

func TestSelfIssuedCertificateUnderAnOldIntermediate(t *testing.T) {
	const day = 24 * time.Hour
	parse := func(der []byte) *x509.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	m, now := material{roots: x509.NewCertPool()}, time.Now()
	var ca *x509.Certificate
	var caKey crypto.Signer
	for _, name := range []string{"root", "division", "cluster"} {
		next := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
			NotBefore: now.Add(-1000 * day), NotAfter: now.Add(1000 * day),
		}
		der, key, err := certify(next, cmp.Or(ca, next), caKey)
		if err != nil {
			t.Fatal(err)
		}
		ca, caKey = parse(der), key
		m.authorities = append(m.authorities, ca)
		m.roots.AddCert(ca)
	}
	m.issued = issued{by: ca, key: caKey}
	got, err := (&issuer{id: Identity{RoleNode, "n1"}}).issue(m, nil, now)
	if err != nil {
		t.Fatal(err)
	}
	leaf, client := got.cert.Leaf, x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	client.Roots.AddCert(m.authorities[0])
	for _, der := range got.cert.Certificate[1:] {
		client.Intermediates.AddCert(parse(der))
	}
	if _, err := leaf.Verify(client); err != nil {
		t.Errorf("a client that trusts only the root: %v", err)
	}
	if days := leaf.NotAfter.Sub(leaf.NotBefore) / day; days > 825 {
		t.Errorf("the certificate spans %d days, which Apple's systems refuse", days)
	}
}

func TestEarliestExpiryInAChainCounts(t *testing.T) {
	day := func(n int) time.Time { return time.Unix(0, 0).UTC().AddDate(0, 0, n) }
	valid := func(from, to int) *x509.Certificate {
		return &x509.Certificate{NotBefore: day(from), NotAfter: day(to)}
	}
	type chains = [][]*x509.Certificate
	leaf, root := valid(0, 900), valid(0, 2000)
	for name, c := range map[string]struct {
		chains   chains
		due, end int
	}{
		"the leaf":                   {chains{{leaf, root}}, 870, 900},
		"its own authority":          {chains{{leaf}}, 870, 900},
		"an intermediate":            {chains{{leaf, valid(0, 500), root}}, 470, 500},
		"a renewed intermediate":     {chains{{leaf, valid(0, 500), root}, {leaf, valid(0, 700), root}}, 670, 700},
		"a short-lived intermediate": {chains{{leaf, valid(490, 500), root}}, 499, 500},
		"the root soon after that":   {chains{{leaf, valid(490, 500), valid(0, 510)}}, 480, 500},
	} {
		var v Validity
		v.set(leaf, c.chains)
		if !v.RenewalDue().Equal(day(c.due)) || v.Expired(day(c.end)) || !v.Expired(day(c.end+1)) {
			t.Errorf("%s: due at %v, the authority expires at %v", name, v.RenewalDue(), v.AuthorityExpires)
		}
	}
}
