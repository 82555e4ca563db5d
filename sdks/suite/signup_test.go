//go:build unix

package suite

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/testkit/desk"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/signed"
)

// A client creates groups from a deployed build, also if it loses an answer, until the build's key is removed.
func signUp(t *testing.T, c *cluster) {
	const key = signed.Key("ann")
	signers := filepath.Join(t.TempDir(), "signers")
	check(t, os.WriteFile(signers, []byte(key.Line("desk")), 0o600))
	c = c.start(t, 1, fmt.Sprintf("deploy {\n signers_file = %q\n python = \"/bin/sh\"\n unconfined = true\n}", signers), nil)
	self, err := os.Executable()
	check(t, err)
	script := fmt.Appendf(nil, "exec %q desk\n", self)
	head, err := programs.Sign(programs.Build{
		Name: "desk", Language: programs.Python, Files: []programs.File{programs.FileOf(programs.AnySystem, script)},
	}, key.Signer())
	check(t, err)
	ctx := eventually.Context(t)
	_, err = c.witness.Group("template").PutProgram(ctx, programs.Bundle{Head: head, Content: bytes.NewReader(script)}.Reader())
	check(t, err)
	_, err = c.witness.CreateGroup(ctx, &pb.GroupSpec{Name: "template", Engine: c.engine, Machine: head.Machine(), Replicas: 1})
	check(t, err)

	d := c.connect(t)
	create := request{Op: "create", Group: "tenant", Key: "template"}
	c.mute(create.Key)
	answer := d.begin(create)
	eventually.True(t, "the answer is lost", func() bool {
		s, err := c.witness.Group("tenant").Status(ctx)
		return err == nil && s.GetLeader() != "" && c.hasLost()
	})
	c.mend()
	succeeded(t, answer())
	d.do(request{Op: "propose", Group: "tenant", Value: string(desk.Command("who"))})
	s, err := c.witness.Group("tenant").Status(ctx)
	check(t, err)
	equal(t, "the machine", s.GetInfo().GetSpec().GetMachine(), head.Machine())
	equal(t, "the engine", s.GetInfo().GetSpec().GetEngine(), c.engine)

	d.fails(request{Op: "create", Group: "tenant", Key: "template", Number: 3}, "conflict", "no")
	d.fails(request{Op: "create", Group: "second", Key: "none"}, "no_such_group", "no")
	check(t, os.WriteFile(signers, nil, 0o600))
	d.fails(request{Op: "create", Group: "second", Key: "template"}, "denied", "no")
}
