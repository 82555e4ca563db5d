package server

import (
	"net/http"

	"github.com/diarchy/diarchy/framework/service"
	"google.golang.org/protobuf/types/known/structpb"
)

const programsPath = "/v1/groups/{group}/programs"

// onPrograms makes a route of a function that needs a service.Deployer.
func (s *Server) onPrograms(serve func(service.Deployer, http.ResponseWriter, *request) error) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		d, err := s.opt.deployer.get()
		if err != nil {
			return err
		}
		ctx, cancel := s.waitContext(r.Context(), waitMax)
		defer cancel()
		r.Request = r.WithContext(ctx)
		return serve(d, w, r)
	}
}

func listPrograms(d service.Deployer, w http.ResponseWriter, r *request) error {
	list, err := d.Programs(r.Context(), r.group)
	if err == nil {
		writeJSON(w, http.StatusOK, list)
	}
	return err
}

func postProgram(d service.Deployer, w http.ResponseWriter, r *request) error {
	rep, err := d.PutProgram(r.Context(), r.group, r.who.who(), r.Body)
	r.audited = &structpb.Struct{Fields: map[string]*structpb.Value{"machine": structpb.NewStringValue(rep.Machine), "key": structpb.NewStringValue(rep.Key)}}
	if err == nil {
		writeJSON(w, http.StatusOK, rep)
	}
	return err
}

func getProgram(d service.Deployer, w http.ResponseWriter, r *request) error {
	return d.GetProgram(r.Context(), r.group, r.machine, &backupWriter{w: w, name: r.machine})
}
