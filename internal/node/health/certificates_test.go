package health

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/termination"
)

func TestCertificatesInStatusAndGate(t *testing.T) {
	kinds := map[rune]*service.CertificateInfo{'v': {}, 'd': {RenewalDue: true}, 'x': {RenewalDue: true, Expired: true}, 'r': {ReloadErr: "no key"},
		'o': {Authority: "old", Trusted: []string{"old"}}, 'b': {Authority: "old", Trusted: []string{"old", "new"}}, 'n': {Authority: "new", Trusted: []string{"old", "new"}}}
	for _, c := range []struct{ group, certificates, problems, refused string }{
		{"Lff", "vvv", "", ""},
		{"Lff", "vdr", "expires:n2 not-loaded:n3", ""},
		{"Lff", "obb", "", ""},
		{"Lff", "bnn", "", ""},
		{"Lff", "onn", "untrusted:n1", "n2 n3"},
		{"Lff", "vvvx", "expired:n4", ""},
		{"Lff", "vvx", "expired:n3", "n1 n2"},
		{"Lff", "vxx", "expired:n2 expired:n3", "n1 n2 n3"},
		{"Lffff", "vvvvx", "expired:n5", ""},
		{"Lffff", "xvvvx", "expired:n1 expired:n5", "n2 n3 n4"},
	} {
		s := state(len(c.group))
		sv := survey(s, c.group)
		for i, kind := range c.certificates {
			a := sv[nodeAt(i)]
			a.Info.Secrets = &service.NodeSecrets{Certificate: kinds[kind]}
			sv[nodeAt(i)] = a
		}
		h := Cluster(s, sv)
		var problems, refused []string
		for _, p := range h.Problems {
			problems = append(problems, strings.TrimPrefix(p.Name, "certificate-")+":"+p.Node)
		}
		for _, n := range h.Nodes {
			if why := termination.Obstacles(h, n.Name); len(why) > 0 {
				refused = append(refused, n.Name)
				if !strings.Contains(why[0], "certificate") {
					t.Errorf("%s: the gate says %q", c.certificates, why)
				}
			}
		}
		if strings.Join(problems, " ") != c.problems || strings.Join(refused, " ") != c.refused || h.Well != (c.problems == "") {
			t.Errorf("%+v: well: %t, problems %v, refused %v", c, h.Well, problems, refused)
		}
	}
}
