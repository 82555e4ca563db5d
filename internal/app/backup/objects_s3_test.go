package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"sync/atomic"
	"testing"

	"filippo.io/age"

	"github.com/diarchy/diarchy/internal/app/archive"
)

func objectsAt(t *testing.T, server http.HandlerFunc) Objects {
	srv := httptest.NewServer(server)
	t.Cleanup(srv.Close)
	s, err := OpenS3("s3://backups", s3Options(t, srv.URL))
	if err != nil {
		t.Fatal(err)
	}
	return Objects{Store: s}
}

func TestAServerMayListInAnyOrder(t *testing.T) {
	for _, count := range []int{3, listPage + 50} {
		var sorted []string
		for i := range count {
			sorted = append(sorted, fmt.Sprintf("%05d", i))
		}
		backward := slices.Clone(sorted)
		slices.Reverse(backward)
		for _, order := range [][]string{sorted, backward} {
			var sent atomic.Int64
			o := objectsAt(t, func(w http.ResponseWriter, r *http.Request) {
				rest := order[1+slices.Index(order, r.URL.Query().Get("start-after")):]
				sent.Store(int64(len(rest)))
				fmt.Fprint(w, "<ListBucketResult>")
				for _, name := range rest {
					fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", name)
				}
				fmt.Fprint(w, "</ListBucketResult>")
			})
			for _, after := range []int{0, count - 2} {
				if got := namesIn(t, o, "", sorted[after]); !slices.Equal(got, sorted[after+1:]) {
					t.Errorf("from %s on: %d of the %d names after %s", order[0], len(got), count-after-1, sorted[after])
				}
			}
			if count > sortedProof && slices.IsSorted(order) && sent.Load() != 1 {
				t.Errorf("a server that sorts had to send %d names for one", sent.Load())
			}
		}
	}
}

func TestWhyAnObjectCannotBeRead(t *testing.T) {
	key, _ := age.GenerateX25519Identity()
	other, _ := age.GenerateX25519Identity()
	sealed := func(to *age.X25519Identity) []byte {
		var b bytes.Buffer
		w, _ := age.Encrypt(&b, to.Recipient())
		_, _ = w.Write(make([]byte, 200<<10))
		_ = w.Close()
		return b.Bytes()
	}
	whole, foreign := sealed(key), sealed(other)
	o := objectsAt(t, func(w http.ResponseWriter, r *http.Request) {
		refuse := func(status int, code string) {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
		}
		name, content := path.Base(r.URL.Path), whole
		switch name {
		case "foreign":
			content = foreign
		case "short":
			content = whole[:len(whole)-1]
		}
		w.Header().Set("Last-Modified", "Tue, 05 Jan 2027 14:31:00 GMT")
		switch isRead := r.Method == http.MethodGet; {
		case name == "absent":
			refuse(http.StatusNotFound, "NoSuchKey")
		case name == "cold" && isRead:
			refuse(http.StatusForbidden, "InvalidObjectState")
		case name == "denied", name == "interrupted" && r.Header.Get("Range") != "":
			refuse(http.StatusForbidden, "AccessDenied")
		default:
			w.Header().Set("Content-Length", fmt.Sprint(len(content)))
			if name == "interrupted" {
				content = content[:100<<10]
			}
			_, _ = w.Write(content)
		}
	})
	o.Keys = []age.Identity{key}
	for name, want := range map[string]error{
		"absent": fs.ErrNotExist, "cold": archive.ErrCold, "foreign": archive.ErrLocked, "short": archive.ErrDamaged,
		"denied": nil, "interrupted": nil,
	} {
		r, err := o.Open(t.Context(), name)
		if err == nil {
			_, err = io.Copy(io.Discard, r)
			_ = r.Close()
		}
		for _, kind := range []error{fs.ErrNotExist, archive.ErrCold, archive.ErrLocked, archive.ErrDamaged} {
			if err == nil || errors.Is(err, kind) != (kind == want) {
				t.Errorf("%s: %v; does it match %q?", name, err, kind)
			}
		}
	}
}
