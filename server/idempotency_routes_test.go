package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
)

// keyRecorder is a service that notes the key of each command.
type keyRecorder struct {
	*servertest.Node
	keys []string
}

func (*keyRecorder) HonorsKeys() bool                { return true }
func (*keyRecorder) CheckKeys(context.Context) error { return nil }

func (k *keyRecorder) Propose(ctx context.Context, group string, c service.Command) (service.Receipt, error) {
	k.keys = append(k.keys, c.Key.Name)
	return k.Node.Propose(ctx, group, c)
}

// onlyRead has the gRPC methods, and the routes other than GET, that change nothing. All others count as writes.
var onlyRead = strings.Fields(`/v1/groups/{group}/query
	Query AwaitCalls Events WatchKeys Tail WaitIndex ListGroups GroupStatus Checksum ReadState Select SaveSnapshot Export
	ListNodes Members ListPlugins PluginInfo Status Version ReleaseStatus ListConsumers ListAccess`)

func TestEveryWriteHonorsOrRejectsAKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &keyRecorder{Node: servertest.New(t, 1).Node(0)}
		s := newServer(t, Config{Service: node})
		try := func(writes bool, method, path, contentType, body string) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second) // ends streams and waits
			defer cancel()
			r, w := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)), httptest.NewRecorder()
			r.ProtoMajor, r.Header = 2, http.Header{"Content-Type": {contentType}, headerKey: {"k"}}
			node.keys = nil
			s.ServeHTTP(w, r)
			honored := slices.Equal(node.keys, []string{"k"}) && w.Header().Get(headerKeyed) == "true"
			rejected := node.keys == nil && strings.Contains(w.Body.String(), "takes no "+headerKey)
			if writes != (honored || rejected) {
				t.Errorf("%s %s: writes %v, honored %v, rejected %v: %d %.200s", method, path, writes, honored, rejected, w.Code, w.Body)
			}
		}
		fill := strings.NewReplacer("{group}", servertest.GroupName, "{session}", strings.Repeat("1", 32), "{call}", "1", "{key...}", "a")
		for _, rt := range s.routes {
			if rt.path == "/v1/debug" { // a CPU profile never ends in a bubble
				continue
			}
			writes := rt.method != http.MethodGet && !slices.Contains(onlyRead, rt.path) || rt.path == directPath
			try(writes, rt.method, fill.Replace(rt.path), "application/octet-stream", "then put a v")
		}
		methods := pb.File_diarchy_proto.Services().Get(0).Methods()
		for i := range methods.Len() {
			m, contentType, message := methods.Get(i), "application/json", "{}"
			if m.Input().Fields().ByName("group") != nil {
				message = `{"group":"` + servertest.GroupName + `"}`
			}
			if m.IsStreamingClient() || m.IsStreamingServer() {
				contentType, message = "application/connect+json", string([]byte{0, 0, 0, 0, byte(len(message))})+message
			}
			name := string(m.Name())
			try(!slices.Contains(onlyRead, name), http.MethodPost, "/"+pb.DiarchyName+"/"+name, contentType, message)
		}
	})
}
