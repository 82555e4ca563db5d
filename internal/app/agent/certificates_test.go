//go:build unix

package agent

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestStatusFollowsTheCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, issued := t.TempDir(), time.Now().Add(time.Minute-certs.LeafValidity)
		ca, own := certs.Pair{Cert: dir + "/ca.pem", Key: dir + "/ca.key"}, certs.Pair{Cert: dir + "/n1.pem", Key: dir + "/n1.key"}
		leaf := certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: "n1"}, Now: issued}
		if err := errors.Join(certs.CreateCA(ca, certs.CAOptions{Now: issued}), certs.CreateLeaf(ca, own, leaf)); err != nil {
			t.Fatal(err)
		}
		a, _ := alone(t, fmt.Sprintf("tls {\nca_file = %q\ncert_file = %q\nkey_file = %q\n}", ca.Cert, own.Cert, own.Key))
		await := func(name string) {
			eventually.True(t, "status has "+name, func() bool {
				h, _ := a.Node().ClusterHealth(t.Context())
				return slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == name })
			})
		}
		await("certificate-expires")
		time.Sleep(time.Minute)
		await("certificate-expired")
		write(t, own.Key, "no key")
		await("certificate-not-loaded")
	})
}
