package server

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
)

func TestAnyErrorFitsIntoHeaders(t *testing.T) {
	for characters, whole := range map[int]bool{10: true, 10_000: true, 1 << 20: false} {
		text := "no such item: " + strings.Repeat("語", characters)
		err, _ := errors.AsType[*connect.Error](toConnect(&engine.Error{Code: pb.CodeRefused, Message: text}))
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set("Content-Type", "application/grpc")
		_ = connect.NewErrorWriter().Write(w, r, err)
		var headers strings.Builder
		if _ = w.Header().Write(&headers); headers.Len() > 60<<10 || !strings.Contains(headers.String(), "no such item") {
			t.Errorf("%d characters: %d bytes of headers, which begin with %.200q", characters, headers.Len(), headers.String())
		}
		detail, _ := err.Details()[0].Value()
		got := detail.(*pb.Error).Message
		if (got == text) != whole || strings.Contains(got, "shortened") == whole || !utf8.ValidString(err.Message()) {
			t.Errorf("%d characters: the detail has %d bytes, and the status is %q", characters, len(got), err.Message())
		}
	}
}
