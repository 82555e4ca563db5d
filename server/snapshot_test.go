package server_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/server"
)

// olderMachine is a node whose machines are older than every backup.
type olderMachine struct{ service.Service }

func (olderMachine) Restore(_ context.Context, _ string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	_, err := io.Copy(io.Discard, r)
	if !o.AnyVersion {
		err = engine.ErrUnsupported
	}
	return service.SnapshotReport{}, err
}

func TestRestoreOfAnyVersion(t *testing.T) {
	p := serve(t, func(c *server.Config) { c.Service = olderMachine{c.Service} })
	p.want(p.do("PUT", "/v1/groups/orders/snapshot", "backup"), 501, pb.CodeUnsupported)
	p.want(p.do("PUT", "/v1/groups/orders/snapshot?any_version=true", "backup"), 200, "")

	c, err := client.New(client.Config{Addresses: []string{p.addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, anyVersion := range []bool{false, true} {
		if _, err := c.Group("orders").Restore(t.Context(), strings.NewReader("backup"), client.RestoreOptions{AnyVersion: anyVersion}); (err == nil) != anyVersion {
			t.Errorf("AnyVersion %v: %v", anyVersion, err)
		}
	}
}

// restoreRecorder is a node that notes the options of restores and reverts.
type restoreRecorder struct {
	service.Service
	got chan any
}

func (r restoreRecorder) Restore(_ context.Context, _ string, backup io.Reader, o service.RestoreOptions) (service.SnapshotReport, error) {
	r.got <- o
	_, err := io.Copy(io.Discard, backup)
	return service.SnapshotReport{Kept: "n1:/file", KeptNumber: 7}, err
}

func (r restoreRecorder) Revert(_ context.Context, _ string, o service.RevertOptions) (service.RevertReport, error) {
	if !o.DryRun {
		r.got <- o
	}
	return service.RevertReport{From: o.From}, nil
}

func TestConsentToALossReachesTheNode(t *testing.T) {
	got := make(chan any, 3)
	p := serve(t, func(c *server.Config) { c.Service = restoreRecorder{c.Service, got} })
	p.want(p.do("PUT", "/v1/groups/orders/snapshot?from_group=other&accept_loss", "backup"), 200, "")

	c, err := client.New(client.Config{Addresses: []string{p.addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	restore := service.RestoreOptions{FromGroup: "other", AcceptLoss: true}
	r, err := c.Group("orders").Restore(t.Context(), strings.NewReader("backup"), client.RestoreOptions(restore))
	if err != nil || r.GetKept() != "n1:/file" || r.GetKeptNumber() != 7 {
		t.Fatalf("%v, %v", r, err)
	}
	if _, err := c.Group("orders").RevertWith(t.Context(), "plugin:a@2", client.RevertOptions{AcceptLoss: true}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []any{restore, restore, service.RevertOptions{From: "plugin:a@2", AcceptLoss: true}} {
		if o := <-got; o != want {
			t.Errorf("got %+v, want %+v", o, want)
		}
	}
}
