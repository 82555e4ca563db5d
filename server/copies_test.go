package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// willingCopier does whatever the server lets through.
type willingCopier struct{ *fakeRules }

func (willingCopier) CopyProgram(context.Context, string, string, string, string) (service.ProgramReport, error) {
	return service.ProgramReport{}, nil
}

func (willingCopier) CreateGroupFrom(context.Context, service.GroupSpec, string, string) (service.GroupInfo, error) {
	return service.GroupInfo{}, nil
}

func TestCopiesNeedAnAdministratorOfBothGroups(t *testing.T) {
	rules := &fakeRules{Node: servertest.New(t, 1).Node(0)}
	rules.set(service.Grant{Name: "ann", Token: hashOf("ann"), Rules: []service.AccessRule{
		{Right: service.MayAdmin, Groups: "shop-*"}, {Right: service.MayWrite, Groups: "orders"},
	}})
	web := httptest.NewServer(newServer(t, Config{Service: willingCopier{rules}, AdminToken: "admin"}))
	defer web.Close()
	for _, c := range []struct {
		group, source string
		want          int
	}{
		{"shop-2", "shop-1", 200}, {"shop-2", "orders", 403}, {"shop-2", "other", 403}, {"orders", "shop-1", 403}, {"shop-2", "", 400},
	} {
		for _, q := range [][3]string{
			{"POST", pb.DiarchyCreateGroupFromProcedure, `{"spec":{"name":"` + c.group + `"},"source":"` + c.source + `"}`},
			{"PUT", "/v1/groups/" + c.group + "/programs/deployed:shop?source=" + c.source, ""},
		} {
			r, err := http.NewRequestWithContext(t.Context(), q[0], web.URL+q[1], strings.NewReader(q[2]))
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Authorization", "Bearer ann")
			r.Header.Set("Content-Type", "application/json")
			answer, err := web.Client().Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if answer.Body.Close(); answer.StatusCode != c.want {
				t.Errorf("%q: %s, expected %d", q, answer.Status, c.want)
			}
		}
	}
}
