package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/protocol/specpb"
)

// switchEngine serves gRPC and the routes. A server that stops does not wait for the switch.
func (s *Server) switchEngine(ctx context.Context, m *pb.SwitchEngineRequest, limit time.Duration) (service.SwitchReport, error) {
	ctx, cancel := s.waitContext(ctx, limit)
	defer cancel()
	return s.svc.SwitchEngine(ctx, m.Group, service.SwitchRequest{
		Engine: m.To.GetEngine(), Durability: m.To.GetDurability(), Options: m.To.GetOptions(), Wait: m.Wait, DryRun: m.DryRun, Cancel: m.Cancel,
	})
}

func (p *rpc) SwitchEngine(ctx context.Context, m *pb.SwitchEngineRequest) (*pb.SwitchEngineResponse, error) {
	rep, err := p.s.switchEngine(ctx, m, waitMax)
	return &pb.SwitchEngineResponse{
		From: specpb.SettingsMessage(rep.From), To: specpb.SettingsMessage(rep.To), Finished: rep.Finished, Obstacles: each(rep.Obstacles, service.ValidText),
	}, toConnect(err)
}

func (s *Server) putSwitch(w http.ResponseWriter, r *request) error {
	dryRun, err := r.flag("dry_run")
	if err != nil {
		return err
	}
	body, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	var to service.EngineSettings
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err = d.Decode(&to); err == nil && !errors.Is(d.Decode(new(any)), io.EOF) {
		err = errors.New("something follows the object")
	}
	if err != nil {
		return engine.ErrInvalid.Because(`the body: %.200s; expected JSON such as {"engine": "vsr", "durability": "disk", "options": {"pipeline": "4"}}`, err)
	}
	return s.serveSwitch(w, r, &pb.SwitchEngineRequest{Group: r.group, To: specpb.SettingsMessage(to), Wait: r.query.Has("wait"), DryRun: dryRun})
}

func (s *Server) deleteSwitch(w http.ResponseWriter, r *request) error {
	return s.serveSwitch(w, r, &pb.SwitchEngineRequest{Group: r.group, Cancel: true})
}

func (s *Server) serveSwitch(w http.ResponseWriter, r *request, m *pb.SwitchEngineRequest) error {
	r.audited = m
	timeout, badTimeout := r.duration("timeout")
	wait, badWait := r.duration("wait")
	if err := cmp.Or(badTimeout, badWait); err != nil {
		return err
	}
	rep, err := s.switchEngine(r.Context(), m, s.timeoutFor(cmp.Or(wait, timeout)))
	if err != nil {
		return err
	}
	status := http.StatusAccepted
	if rep.Finished || m.DryRun {
		status = http.StatusOK
	}
	writeJSON(w, status, rep)
	return nil
}

func switchPB(w *service.Switch) *pb.EngineSwitch {
	if w == nil {
		return nil
	}
	return &pb.EngineSwitch{Era: uint32(w.To.Number), Id: w.To.ID, To: specpb.SettingsMessage(w.Settings), Decided: w.Decided, TermBase: uint64(w.To.TermBase())}
}

func eraPB(e service.EraStatus) *pb.ReplicaEra {
	if e == (service.EraStatus{}) {
		return nil
	}
	return &pb.ReplicaEra{Number: uint32(e.Number), Anchored: e.Anchored, Next: e.Next, NextError: service.ValidText(e.NextErr)}
}

// purgeRPC is the part of rpc that serves purges.
type purgeRPC struct{ svc service.Service }

func (p purgeRPC) Purge(ctx context.Context, m *pb.PurgeRequest) (*pb.PurgeResponse, error) {
	if !m.DryRun && m.Confirm != m.Group {
		return nil, toConnect(engine.ErrInvalid.Because("a purge cannot be undone: repeat the group's name in confirm, or ask for a dry run"))
	}
	rep, err := p.svc.Purge(ctx, m.Group, m.DryRun)
	return &pb.PurgeResponse{
		Number: rep.Number, Nodes: each(rep.Nodes, service.ValidText), Copies: each(rep.Copies, service.ValidText),
		Remains: each(rep.Remains, service.ValidText), Obstacles: each(rep.Obstacles, service.ValidText),
	}, toConnect(err)
}
