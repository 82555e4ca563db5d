package health

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestSecretProblems(t *testing.T) {
	for _, c := range []struct {
		secrets  *service.NodeSecrets
		hasRules bool
		want     string
	}{
		{nil, true, ""},
		{&service.NodeSecrets{GossipKeys: []string{"a", "b"}}, true, ""},
		{&service.NodeSecrets{GossipKeys: []string{"plain"}, LacksToken: true}, false, ""},
		{&service.NodeSecrets{LacksToken: true}, true, "token-missing"},
		{&service.NodeSecrets{TokenFileErr: "no such file"}, false, "token-file"},
		{&service.NodeSecrets{GossipKeys: []string{"a", "plain"}}, false, "gossip-unencrypted"},
	} {
		got := ""
		for _, p := range secretProblems("n1", c.secrets, c.hasRules) {
			got += p.Name
		}
		if got != c.want {
			t.Errorf("%+v, rules %t: %q, expected %q", c.secrets, c.hasRules, got, c.want)
		}
	}
}
