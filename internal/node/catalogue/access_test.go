package catalogue

import (
	"bytes"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestAccess(t *testing.T) {
	f := newFeed(t)
	grant := func(name, token, certificate, groups string) Command {
		g := &service.Grant{Name: name, Certificate: certificate, Rules: []service.AccessRule{{Right: service.MayRead, Groups: groups}}}
		if token != "" {
			g.Token = bytes.Repeat([]byte(token), 32)
		}
		return Command{Op: OpGrant, Grant: g}
	}
	// Below the feature level of access rules, the command OpGrant must be refused as
	// unknown, because nodes of earlier releases execute the same log and do not know
	// this command.
	if err := f.do(grant("ann", "a", "", "orders"), nil); err == nil || err.Error() != `unknown catalogue command "grant"` || len(f.c.state.Load().Access) != 0 {
		t.Fatalf("below the feature level: %v", err)
	}
	f.ok(Command{Op: OpRaise, Level: level.Max, Nodes: allNodes(3)})

	f.ok(grant("bob", "", "client/bob", "orders"))
	f.ok(grant("ann", "a", "", "orders"))
	f.ok(grant("ann", "a", "", "orders"))
	before := f.c.state.Load()
	for why, c := range map[string]Command{
		"another token for a name": grant("ann", "b", "", "orders"),
		"another name for a token": grant("eve", "a", "", "*"),
		"a certificate twice":      grant("eve", "", "client/bob", "*"),
		"rules for nobody":         grant("eve", "", "", "*"),
		"no group":                 grant("eve", "e", "", ""),
		"nothing":                  {Op: OpGrant},
	} {
		if err := f.do(c, nil); err == nil {
			t.Errorf("%s: accepted", why)
		}
	}
	f.ok(grant("ann", "", "", "stock"))
	s := f.c.state.Load()
	if len(s.Access) != 2 || s.Access[0].Name != "ann" || s.Access[0].Rules[0].Groups != "stock" || len(s.Access[0].Token) != 32 || s.Access[1].Name != "bob" {
		t.Fatalf("the state has %+v", s.Access)
	}
	if before.Access[0].Rules[0].Groups != "orders" {
		t.Error("a command changed a published state")
	}
	for range 2 {
		f.ok(Command{Op: OpRevoke, Grant: &service.Grant{Name: "ann"}})
	}
	if s := f.c.state.Load(); len(s.Access) != 1 || s.Access[0].Name != "bob" {
		t.Errorf("after the removal the state has %+v", s.Access)
	}
}

// TestRestoredGrants: the restore of a backup's grants is interrupted and repeated. It must
// add the remaining grants, and none that an operator has removed or changed since.
func TestRestoredGrants(t *testing.T) {
	f := newFeed(t)
	f.ok(Command{Op: OpRaise, Level: level.Max, Nodes: allNodes(3)})
	restore := func(backup uint64, names ...string) string {
		for _, name := range names {
			g := &service.Grant{Name: name, Token: bytes.Repeat([]byte(name), 32), Rules: []service.AccessRule{{Right: service.MayRead, Groups: "*"}}}
			f.ok(Command{Op: OpGrant, Grant: g, Restored: &RestoredGrant{Cluster: engine.UUID{7}, Number: backup, Name: name}})
		}
		var have []string
		for _, g := range f.c.state.Load().Access {
			have = append(have, g.Name+" "+g.Rules[0].Groups)
		}
		return strings.Join(have, ", ")
	}
	if got := restore(5, "a", "b"); got != "a *, b *" {
		t.Errorf("interrupted after two grants: %s", got)
	}
	f.ok(Command{Op: OpRevoke, Grant: &service.Grant{Name: "a"}})
	f.ok(Command{Op: OpGrant, Grant: &service.Grant{Name: "c", Token: make([]byte, 32), Rules: []service.AccessRule{{Right: service.MayRead, Groups: "stock"}}}})
	if got := restore(5, "a", "b", "c", "d"); got != "b *, c stock, d *" {
		t.Errorf("repeated: %s", got)
	}
	if got := restore(4, "e"); got != "b *, c stock, d *" {
		t.Errorf("another backup: %s", got)
	}
	for _, name := range []string{"b", "c", "d"} {
		f.ok(Command{Op: OpRevoke, Grant: &service.Grant{Name: name}})
	}
	if got := restore(5, "a", "b", "c", "d"); got != "" {
		t.Errorf("all were removed, and came back: %s", got)
	}
}

func TestInvalidGrants(t *testing.T) {
	rule := func(right service.Right, groups, keys string) []service.AccessRule {
		return []service.AccessRule{{Right: right, Groups: groups, Keys: keys}}
	}
	for want, g := range map[string]service.Grant{
		"a name is empty":          {Rules: rule("read", "*", "")},
		"0 rules":                  {Name: "ann"},
		"33 rules":                 {Name: "ann", Rules: make([]service.AccessRule, 33)},
		"a token and a certif":     {Name: "ann", Token: make([]byte, 32), Certificate: "client/ann", Rules: rule("read", "*", "")},
		"has 5 bytes, expected":    {Name: "ann", Token: []byte("short"), Rules: rule("read", "*", "")},
		`unknown right "own"`:      {Name: "ann", Rules: rule("own", "*", "")},
		`groups "*s"`:              {Name: "ann", Rules: rule("read", "*s", "")},
		"is not UTF-8":             {Name: "ann", Rules: rule("read", "orders", "\xff")},
		"is for whole groups":      {Name: "ann", Rules: rule("admin", "orders", "users/")},
		"certificate's name has m": {Name: "ann", Certificate: strings.Repeat("x", 200), Rules: rule("read", "*", "")},
	} {
		if err := g.Validate(); engine.AsError(err).Code != engine.CodeInvalid || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, expected %q", err, want)
		}
	}
}

func TestGroupsOfARule(t *testing.T) {
	for groups, covered := range map[string]string{
		"*": "orders stock system -", "orders": "orders", "s*": "stock", "system": "system", "orders2": "", "o*": "orders",
	} {
		r := service.AccessRule{Groups: groups}
		for _, group := range []string{"orders", "stock", "system", "-"} {
			if want := strings.Contains(covered, group); r.Covers(strings.Trim(group, "-")) != want {
				t.Errorf("rule for %q and group %q: expected %v", groups, group, want)
			}
		}
	}
}

func TestRateLimitAndOwnerOfAGrant(t *testing.T) {
	f := newFeed(t)
	rules := []service.AccessRule{{Right: service.MayRead, Groups: "*"}}
	add := func(name string) Command {
		return Command{Op: OpGrant, Grant: &service.Grant{Name: name, Certificate: name, Rules: rules, Owner: "old", RateLimit: new(uint32(5))}}
	}
	limit := func(name string, n uint32) Command {
		return Command{Op: OpLimit, Grant: &service.Grant{Name: name, RateLimit: &n}}
	}
	f.ok(Command{Op: OpRaise, Level: level.GrantSettings - 1, Nodes: allNodes(3)})
	f.ok(add("ann"))
	if g := f.c.state.Load().Access[0]; g.Owner != "" || g.RateLimit != nil || f.do(limit("ann", 1), nil) == nil {
		t.Fatalf("replicas of an earlier release would not have %+v", g)
	}
	f.ok(Command{Op: OpRaise, Level: level.GrantSettings, Nodes: allNodes(3)})
	f.ok(add("bob"))
	f.ok(add("bob"))
	if f.do(add("ann"), nil) == nil || f.do(limit("eve", 1), nil) == nil {
		t.Error("a grant gets another owner, or nobody gets a limit")
	}
	before := f.c.state.Load()
	f.ok(limit("bob", 0))
	if g := f.c.state.Load().Access[1]; g.Owner != "old" || g.RateLimit != nil || len(g.Rules) != 1 || *before.Access[1].RateLimit != 5 {
		t.Errorf("the grant is %+v, and was %+v", g, before.Access[1])
	}
}

func TestNarrowRights(t *testing.T) {
	grant := func(right service.Right, names string) Command {
		rules := []service.AccessRule{{Right: right, Groups: "orders", Keys: names}}
		return Command{Op: OpGrant, Grant: &service.Grant{Name: "shop", Certificate: "client/shop", Rules: rules}}
	}
	for _, right := range []service.Right{service.MayCommand, service.MayQuery, service.MayConsume} {
		f := newFeed(t)
		f.ok(Command{Op: OpRaise, Level: level.NarrowRights - 1, Nodes: allNodes(3)})
		if err := f.do(grant(right, "a"), nil); err == nil || err.Error() != "invalid access" {
			t.Errorf("%s below its level: %v, want the result of earlier releases", right, err)
		}
		f.ok(Command{Op: OpRaise, Level: level.NarrowRights, Nodes: allNodes(3)})
		f.ok(grant(right, "a,b"))
		for _, names := range []string{"a,", "a*", "a, b", strings.Repeat("a,", 128) + "a"} {
			if f.do(grant(right, names), nil) == nil {
				t.Errorf("%s accepts the names %q", right, names)
			}
		}
		if err := f.do(grant(right, ""), nil); (err == nil) != (right == service.MayConsume) {
			t.Errorf("%s without names: %v", right, err)
		}
	}
}

func TestHistoryRightHasItsLevel(t *testing.T) {
	grant := func(name string, right service.Right, since int64) Command {
		rules := []service.AccessRule{{Right: right, Groups: "orders"}}
		return Command{Op: OpGrant, Grant: &service.Grant{Name: name, Certificate: "client/" + name, Rules: rules, Since: since}}
	}
	f := newFeed(t)
	f.ok(Command{Op: OpRaise, Level: level.HistoryRight - 1, Nodes: allNodes(3)})
	if err := f.do(grant("ann", service.MayReadHistory, 1), nil); err == nil || err.Error() != "invalid access" {
		t.Errorf("below its level: %v, want the result of earlier releases", err)
	}
	f.ok(grant("ann", service.MayRead, 1))
	f.ok(Command{Op: OpRaise, Level: level.HistoryRight, Nodes: allNodes(3)})
	f.ok(grant("bob", service.MayRead, 2))
	f.ok(grant("ann", service.MayWrite, 3))
	f.ok(grant("bob", service.MayReadHistory, 4))
	if all := f.c.state.Load().Access; all[0].Since != 0 || all[1].Since != 2 {
		t.Errorf("want no bound for the earlier grant, and the first one for the later: %+v", all)
	}
}
