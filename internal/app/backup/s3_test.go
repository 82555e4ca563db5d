package backup

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// s3Server starts a small S3 server and returns options for it.
func s3Server(t *testing.T) S3Options {
	t.Helper()
	srv := httptest.NewServer(s3Handler(t))
	t.Cleanup(srv.Close)
	return s3Options(t, srv.URL)
}

// s3Handler is an S3 server with the bucket "backups".
func s3Handler(t *testing.T) http.Handler {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	return gofakes3.New(backend, gofakes3.WithTimeSkewLimit(0)).Server()
}

// s3Options leaves nothing to the environment.
func s3Options(t *testing.T, endpoint string) S3Options {
	t.Helper()
	keys := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(keys, []byte("[default]\naws_access_key_id = one\naws_secret_access_key = two-secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return S3Options{Endpoint: endpoint, Region: "here", PathStyle: true, CredentialsFile: keys, TempDir: t.TempDir()}
}

// TestS3 keeps backups in an S3 server, and restores from the newest one.
func TestS3(t *testing.T) {
	o := s3Server(t)
	s, err := OpenStore("s3://backups/prod", o)
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster("orders")
	c.groups["orders"].state = strings.Repeat("x", 17<<20) // more than one part
	f, _, err := SaveTo(t.Context(), c, s, SaveOptions{})
	if err != nil {
		t.Fatal(err)
	}
	c.groups["orders"].state = "later"
	tmp := filepath.Join(o.TempDir, "more")
	later := func(d time.Duration, complete bool) string {
		return File{Taken: f.Taken.Add(d), Cluster: f.Cluster, Complete: complete}.named().Name
	}
	for _, name := range []string{later(time.Hour, true), later(2*time.Hour, false)} {
		var b bytes.Buffer
		mustSave(t, c, &b, SaveOptions{})
		if err := os.WriteFile(tmp, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := s.Put(t.Context(), tmp, name); err != nil {
			t.Fatal(err)
		}
	}
	files, err := s.List(t.Context())
	if err != nil || len(files) != 3 || files[0] != f || !files[1].Complete || files[2].Complete {
		t.Fatalf("listed %v, %v; saved %v", files, err, f)
	}
	var named bytes.Buffer
	mustSave(t, c, &named, SaveOptions{})
	if err := errors.Join(os.WriteFile(tmp, named.Bytes(), 0o600), s.Put(t.Context(), tmp, "by-hand")); err != nil {
		t.Fatal(err)
	}
	for location, want := range map[string]int{s.Location(f.Name): 17 << 20, s.Location("by-hand"): len("later"), "s3://backups/prod/": len("later"), "s3://backups/prod": len("later")} {
		r, at, err := OpenFile(t.Context(), location, o, "")
		if err != nil {
			t.Fatal(err)
		}
		into := newCluster()
		out, err := Restore(t.Context(), into, r, RestoreOptions{TempDir: t.TempDir()})
		if got := len(into.state("orders")); err != nil || got != want {
			t.Errorf("%s: restored %v with %d bytes from %s, %v", location, out, got, at, err)
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}
	if gone, err := Prune(t.Context(), s, f.Cluster, Keep{Last: 1}, time.Now()); err != nil || len(gone) != 1 || gone[0] != f {
		t.Errorf("deleted %v, %v", gone, err)
	}
	if left, _ := os.ReadDir(o.TempDir); len(left) != 0 {
		t.Errorf("temporary files are left: %v", left)
	}
}

// TestS3LosesConnections: reading a backup continues after the server has closed the connection.
func TestS3LosesConnections(t *testing.T) {
	o := s3Server(t)
	s, err := OpenS3("s3://backups", o)
	if err != nil {
		t.Fatal(err)
	}
	want := []byte(strings.Repeat("0123456789abcdef", 1<<16))
	tmp := filepath.Join(o.TempDir, "file")
	if err := os.WriteFile(tmp, want, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.Put(t.Context(), tmp, "file"); err != nil {
		t.Fatal(err)
	}
	direct, err := url.Parse(o.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	answers := 0
	server := &httputil.ReverseProxy{
		ErrorLog: log.New(io.Discard, "", 0),
		Rewrite:  func(r *httputil.ProxyRequest) { r.SetURL(direct); r.Out.Host = r.In.Host },
	}
	server.ModifyResponse = func(r *http.Response) error {
		if answers++; r.Request.Method == http.MethodGet && answers < 6 {
			r.Body = struct {
				io.Reader
				io.Closer
			}{io.MultiReader(io.LimitReader(r.Body, 300_000), failingReader{}), r.Body}
		}
		return nil
	}
	lossy := httptest.NewServer(server)
	defer lossy.Close()
	o.Endpoint = lossy.URL
	if s, err = OpenS3("s3://backups", o); err != nil {
		t.Fatal(err)
	}
	f, err := s.Open(t.Context(), "file")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for range 2 { // a restore reads the file twice
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes, %v", len(got), len(want), err)
		}
	}
}

// TestS3Errors: each error names the store, and none contains a secret key.
func TestS3Errors(t *testing.T) {
	o := s3Server(t)
	missing, err := OpenS3("s3://nowhere/prod", o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := missing.List(t.Context()); err == nil || !strings.Contains(err.Error(), "s3://nowhere/prod") || strings.Contains(err.Error(), "two-secret") {
		t.Errorf("no such bucket: %v", err)
	}
	if _, _, err := OpenFile(t.Context(), "s3://backups/empty", o, ""); err == nil || !strings.Contains(err.Error(), "no complete backup") {
		t.Errorf("an empty place: %v", err)
	}
	malformed := o
	malformed.CredentialsFile = filepath.Join(t.TempDir(), "credentials")
	for _, text := range []string{"two-secret\n", "[default]\naws_access_key_id = one\ntwo-secret\n", "[two-secret\n", `{"Version": 1, "SecretAccessKey": two-secret`} {
		if err := os.WriteFile(malformed.CredentialsFile, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenS3("s3://backups", malformed); err == nil || strings.Contains(err.Error(), "two-secret") {
			t.Errorf("a malformed file with keys: %v", err)
		}
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", "")
	for name, change := range map[string]func(*S3Options){
		"AWS_ACCESS_KEY_ID": func(o *S3Options) { o.CredentialsFile = "" },
		"no-such-file":      func(o *S3Options) { o.CredentialsFile = "no-such-file" },
		"must be a URL":     func(o *S3Options) { o.Endpoint = "127.0.0.1:9000" },
	} {
		bad := o
		change(&bad)
		if _, err := OpenS3("s3://backups", bad); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
