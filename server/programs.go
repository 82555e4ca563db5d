package server

import (
	"net/http"

	"github.com/diarchy/diarchy/framework/service"
	"google.golang.org/protobuf/types/known/structpb"
)

const programsPath = "/v1/groups/{group}/programs"

// onPrograms makes a route of a function that may take as long as a wait.
func (s *Server) onPrograms(serve func(service.Service, http.ResponseWriter, *request) error) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		ctx, cancel := s.waitContext(r.Context(), waitMax)
		defer cancel()
		r.Request = r.WithContext(ctx)
		return serve(s.svc, w, r)
	}
}

func listPrograms(svc service.Service, w http.ResponseWriter, r *request) error {
	list, err := svc.Programs(r.Context(), r.group)
	if err == nil {
		writeJSON(w, http.StatusOK, list)
	}
	return err
}

func postProgram(svc service.Service, w http.ResponseWriter, r *request) error {
	rep, err := svc.PutProgram(r.Context(), r.group, r.who.who(), r.Body)
	r.audited = &structpb.Struct{Fields: map[string]*structpb.Value{"machine": structpb.NewStringValue(rep.Machine), "key": structpb.NewStringValue(rep.Key)}}
	if err == nil {
		writeJSON(w, http.StatusOK, rep)
	}
	return err
}

func getProgram(svc service.Service, w http.ResponseWriter, r *request) error {
	return svc.GetProgram(r.Context(), r.group, r.machine, &backupWriter{w: w, name: r.machine})
}
