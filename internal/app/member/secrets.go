package member

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/prometheus/client_golang/prometheus"
)

// secrets is the function for framework.NodeConfig.Secrets.
func (m *Member) secrets() *service.NodeSecrets {
	s := &service.NodeSecrets{}
	if p := m.Pool(); p != nil {
		s.GossipKeys = p.Keys()
	}
	if m.c.Certs != nil {
		v := m.c.Certs.Validity()
		s.Certificate = &service.CertificateInfo{
			Expires: v.Expires, Authority: v.Authority, AuthorityExpires: v.AuthorityExpires, Trusted: v.Trusted,
		}
	}
	return s
}

// registerExpiry registers the metrics for the expiry of the certificates.
func (m *Member) registerExpiry() error {
	if m.c.Certs == nil || m.c.Node.Metrics == nil {
		return nil
	}
	for _, g := range []struct {
		name, help string
		end        func(certs.Validity) time.Time
	}{
		{"diarchy_certificate_expiry_timestamp_seconds", "When this node's TLS certificate expires.", func(v certs.Validity) time.Time { return v.Expires }},
		{"diarchy_certificate_authority_expiry_timestamp_seconds", "When the authority that signed this node's TLS certificate expires.", func(v certs.Validity) time.Time { return v.AuthorityExpires }},
	} {
		c := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: g.name, Help: g.help}, func() float64 {
			return float64(g.end(m.c.Certs.Validity()).Unix())
		})
		if err := m.c.Node.Metrics.Register(c); err != nil {
			return err
		}
		m.expiry = append(m.expiry, c)
	}
	return nil
}

func (m *Member) unregisterExpiry() {
	for _, c := range m.expiry {
		m.c.Node.Metrics.Unregister(c)
	}
	m.expiry = nil
}
