package member

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/prometheus/client_golang/prometheus"
)

// secrets is the function for framework.NodeConfig.Secrets.
func (m *Member) secrets() *service.NodeSecrets {
	s := &service.NodeSecrets{LacksToken: m.lacksToken.Load()}
	if text := m.tokenFileErr.Load(); text != nil {
		s.TokenFileErr = *text
	}
	if p := m.Pool(); p != nil {
		s.GossipKeys = p.Keys()
	}
	if m.c.Certs != nil {
		v, now := m.c.Certs.Validity(), time.Now()
		s.Certificate = &service.CertificateInfo{
			Expires: v.Expires, Authority: v.Authority, AuthorityExpires: v.AuthorityExpires, Trusted: v.Trusted,
			RenewalDue: !now.Before(v.RenewalDue()), Expired: v.Expired(now),
		}
		if err := m.c.Certs.ReloadError(); err != nil {
			s.Certificate.ReloadErr = service.ValidText(err.Error())
		}
	}
	return s
}

// NoteNoToken makes the node report that its client port has no administrator token.
func (m *Member) NoteNoToken() { m.lacksToken.Store(true) }

// NoteTokenFiles makes the node report why a token file cannot be used. "" ends that.
func (m *Member) NoteTokenFiles(problem string) { m.tokenFileErr.Store(&problem) }

// registerExpiry registers the metrics for the expiry and the reloading of the certificates.
func (m *Member) registerExpiry() error {
	if m.c.Certs == nil || m.c.Node.Metrics == nil {
		return nil
	}
	timestamp := func(of func(certs.Validity) time.Time) func() float64 {
		return func() float64 { return float64(of(m.c.Certs.Validity()).Unix()) }
	}
	reloadFails := func() float64 {
		if m.c.Certs.ReloadError() != nil {
			return 1
		}
		return 0
	}
	for _, g := range []struct {
		name, help string
		value      func() float64
	}{
		{"diarchy_certificate_expiry_timestamp_seconds", "When this node's TLS certificate expires.",
			timestamp(func(v certs.Validity) time.Time { return v.Expires })},
		{"diarchy_certificate_authority_expiry_timestamp_seconds", "When the first authority in the chain of this node's TLS certificate expires.",
			timestamp(func(v certs.Validity) time.Time { return v.AuthorityExpires })},
		{"diarchy_certificate_renewal_due_timestamp_seconds", "When this node begins to warn of the expiry of its TLS certificate or an authority.",
			timestamp(func(v certs.Validity) time.Time { return v.RenewalDue() })},
		{"diarchy_certificate_reload_failing", "1 while this node cannot use the TLS files on its disk.", reloadFails},
	} {
		c := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: g.name, Help: g.help}, g.value)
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
