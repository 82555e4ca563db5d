package server_test

import (
	"encoding/base64"
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/server"
)

func basic(user, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func TestPageNeedsReadPermission(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.AdminToken, c.ReadToken = "boss", "guest" })
	for _, path := range []string{"/", "/events"} {
		for _, header := range []string{"Accept: text/html", basic("x", "wrong"), basic("boss", ""), "Authorization: Basic %%%"} {
			if r := p.do("GET", path, "", header); r.status != 401 {
				t.Errorf("%s with %q: status %d", path, header, r.status)
			}
		}
	}
	if r := p.do("GET", "/", ""); !strings.HasPrefix(r.header.Get("WWW-Authenticate"), "Basic ") || strings.Contains(r.body, "orders") {
		t.Errorf("a browser is not asked for a token: %v\n%s", r.header, r.body)
	}
	for _, header := range []string{basic("any", "boss"), basic("", "guest"), "Authorization: Bearer guest"} {
		if r := p.want(p.do("GET", "/", "", header), 200, ""); !strings.Contains(r.body, ">orders</a></h2>") {
			t.Errorf("the page has no group orders:\n%s", r.body)
		}
	}
	p.want(p.do("GET", "/page.css?v=1", ""), 200, "")
	p.want(p.do("GET", "/page.js", ""), 200, "")
}

// A browser also sends a password with requests that pages of other sites make. So a
// password may only permit reading, even if it is the administrator's token.
func TestPasswordMayOnlyRead(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.AdminToken, c.ReadToken = "boss", "guest" })
	for _, token := range []string{"boss", "guest"} {
		p.want(p.do("GET", "/v1/groups", "", basic("any", token)), 200, "")
		p.want(p.do("PUT", "/v1/groups/orders/kv/a", "1", basic("any", token)), 403, pb.CodeDenied)
	}
	p.want(p.do("PUT", "/v1/groups/orders/kv/a", "1", "Authorization: Bearer boss"), 200, "")
}

func TestKeysPage(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.AdminToken, c.ReadToken = "boss", "guest" })
	p.want(p.do("PUT", "/v1/groups/orders/kv/a", "secret", "Authorization: Bearer boss"), 200, "")
	for _, path := range []string{"/groups/orders/kv", "/groups/orders/kv?key=a", "/groups/orders/kv?key=a&download"} {
		if r := p.do("GET", path, ""); r.status != 401 || !strings.HasPrefix(r.header.Get("WWW-Authenticate"), "Basic ") {
			t.Errorf("%s does not ask a browser for a token: %d %v", path, r.status, r.header)
		}
		if r := p.do("GET", path, "", basic("any", "guest")); r.status != 200 || !strings.Contains(r.body, "secret") {
			t.Errorf("%s: %d %s", path, r.status, r.body)
		}
	}
}

func TestOnlyABrowserGetsARefusalAsAPage(t *testing.T) {
	p := serve(t, nil)
	for _, path := range []string{"/?misspelt", "/groups/orders/kv?misspelt"} {
		p.want(p.do("GET", path, ""), 400, "invalid")
		if r := p.do("GET", path, "", "Accept: text/html,*/*"); r.status != 400 || !strings.Contains(r.body, "<h1>Bad Request</h1>") {
			t.Errorf("%s: %d %s", path, r.status, r.body)
		}
	}
}

func TestPageWorksUnderAPathPrefix(t *testing.T) {
	p := serve(t, nil)
	link := regexp.MustCompile(`(?:href|src|action)="([^":]*)"`)
	for _, path := range []string{"/", "/?group=orders", "/groups/orders/kv"} {
		base, _ := url.Parse("/ops/diarchy" + path)
		links := link.FindAllStringSubmatch(p.want(p.do("GET", path, ""), 200, "").body, -1)
		if len(links) == 0 {
			t.Errorf("%s has no links", path)
		}
		for _, m := range links {
			to, err := base.Parse(html.UnescapeString(m[1]))
			if err != nil {
				t.Fatal(err)
			}
			inner, ok := strings.CutPrefix(to.RequestURI(), "/ops/diarchy")
			if !ok || inner != "/metrics" && p.do("GET", inner, "").status == 404 { // this server has no metrics
				t.Errorf("on %s, the link %s leads to %s", base, m[1], to)
			}
		}
	}
}
