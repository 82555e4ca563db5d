package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func BenchmarkFindRoute(b *testing.B) {
	s := &Server{}
	s.routes = s.routeTable()
	r := httptest.NewRequest(http.MethodPost, "/v1/groups/orders/propose", nil)
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := s.find(r); err != nil {
			b.Fatal(err)
		}
	}
}
