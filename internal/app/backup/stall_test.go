package backup

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// pipes is a listener whose connections are in memory, so that it works with synctest's clock.
type pipes struct {
	net.Listener // nil: the server calls only the methods below
	conns        chan net.Conn
}

func (p pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error   { close(p.conns); return nil }
func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

// s3InMemory returns a store whose requests go through the function "front" to a small S3 server.
func s3InMemory(t *testing.T, front func(w http.ResponseWriter, r *http.Request, s3 http.Handler)) Store {
	t.Helper()
	s3, l := s3Handler(t), pipes{conns: make(chan net.Conn)}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { front(w, r, s3) })}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { _ = srv.Close() })
	o := s3Options(t, "http://127.0.0.1:1")
	o.dial = func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		l.conns <- far
		return near, nil
	}
	s, err := OpenS3("s3://backups/prod", o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A hang blocks its first callers until the test ends, like a failed disk: no context helps.
type hang struct {
	left atomic.Int32
	end  chan struct{}
}

func newHang(t *testing.T, times int32) *hang {
	h := &hang{end: make(chan struct{})}
	h.left.Store(times)
	t.Cleanup(func() {
		close(h.end)
		time.Sleep(time.Second) // the bubble's time: net/http lingers on a connection whose request was not read
	})
	return h
}

func (h *hang) here() (hung bool) {
	if hung = h.left.Add(-1) >= 0; hung {
		<-h.end
	}
	return hung
}

// hungDir is a directory in which one method hangs.
type hungDir struct {
	Dir
	*hang
	method string
}

func (d hungDir) at(method string) {
	if method == d.method {
		d.here()
	}
}

func (d hungDir) List(ctx context.Context) ([]File, error) { d.at("List"); return d.Dir.List(ctx) }
func (d hungDir) Remove(ctx context.Context, name string) error {
	d.at("Remove")
	return d.Dir.Remove(ctx, name)
}

func (d hungDir) Put(ctx context.Context, path, name string) error {
	d.at("Put")
	return d.Dir.Put(ctx, path, name)
}

// run lets an hourly schedule that keeps one backup run for some time, and returns its log.
func run(t *testing.T, c Cluster, store Store, d time.Duration) (*Metrics, string) {
	t.Helper()
	times, err := ParseSchedule("@hourly")
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	s := &Schedule{
		Cluster: c, Leads: func() bool { return true }, Open: func() (Store, error) { return store, nil },
		Times: times, Keep: Keep{Last: 1}, Metrics: &Metrics{}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.Run(ctx) // synctest reports a deadlock if this hangs
	return s.Metrics, log.String()
}

// TestStalls: one step hangs once. That is logged and counted, and the next backups are taken.
func TestStalls(t *testing.T) {
	type setUp func(*testing.T, *cluster, *hang) Store
	inS3 := func(method string, before func(http.ResponseWriter, *http.Request)) setUp {
		return func(t *testing.T, _ *cluster, h *hang) Store {
			return s3InMemory(t, func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
				if r.Method == method && h.left.Load() > 0 {
					before(w, r)
					h.here()
					return
				}
				s3.ServeHTTP(w, r)
			})
		}
	}
	inDir := func(method string) setUp {
		return func(t *testing.T, _ *cluster, h *hang) Store { return hungDir{Dir(t.TempDir()), h, method} }
	}
	nothing := func(http.ResponseWriter, *http.Request) {}
	for _, row := range []struct {
		name, step, limit string
		setUp             setUp
	}{
		{"upload not read", "upload in s3://backups/prod", "30s", inS3("PUT", nothing)},
		{"upload not answered", "upload in s3://backups/prod", "1m0s", inS3("PUT", func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })},
		{"list not answered", "list the backups in s3://", "1m0s", inS3("GET", nothing)},
		{"list half answered", "list the backups in s3://", "1m0s", inS3("GET", func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "<ListBucketResult>")
			w.(http.Flusher).Flush()
		})},
		{"delete not answered", "delete s3://", "1m0s", inS3("DELETE", nothing)},
		{"directory list", "list the backups in", "1m0s", inDir("List")},
		{"directory rename", "write the backup in", "1m0s", inDir("Put")},
		{"directory delete", "delete ", "1m0s", inDir("Remove")},
		{"group", "read group system", "16m0s", func(t *testing.T, c *cluster, h *hang) Store {
			c.onBackup = func(string) { h.here() }
			return Dir(t.TempDir())
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster("orders")
				c.groups["orders"].state = strings.Repeat("x", 200_000)
				store := row.setUp(t, c, newHang(t, 1))
				m, log := run(t, c, store, 3*time.Hour+30*time.Minute)
				if !strings.Contains(log, `err="`+row.step) || !strings.Contains(log, "no progress for "+row.limit) {
					t.Errorf("the stall is not in the log:\n%s", log)
				}
				if deleting := strings.HasPrefix(row.step, "delete"); m.failures+m.unpruned != 1 || deleting != (m.unpruned == 1) {
					t.Errorf("counted %d failed backups and %d failed deletions", m.failures, m.unpruned)
				}
				if files, err := store.List(t.Context()); err != nil || len(files) != 1 || files[0].Taken.Hour() != 3 {
					t.Errorf("the store has %v, %v", files, err)
				}
			})
		})
	}
}

// TestHungAttemptsAreBounded: a disk that never answers does not use up the node's threads.
func TestHungAttemptsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHang(t, 1000)
		_, log := run(t, newCluster("orders"), hungDir{Dir(t.TempDir()), h, "List"}, 110*time.Hour)
		if hung := 1000 - h.left.Load(); hung != hungMax || !strings.Contains(log, "earlier attempts still hang") {
			t.Errorf("%d calls hang", hung)
		}
	})
}

// slowly passes on 3 kB a second.
type slowly struct{ io.Reader }

func (s slowly) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b[:min(len(b), 16<<10)])
	time.Sleep(time.Duration(n) * time.Second / 3000)
	return n, err
}

type slowCluster struct{ *cluster }

func (c slowCluster) Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error) {
	var state bytes.Buffer
	rep, err := c.cluster.Backup(ctx, group, &state)
	time.Sleep(10 * time.Minute) // the leader writes its state to a file
	if err == nil {
		_, err = io.Copy(w, slowly{&state})
	}
	return rep, err
}

// TestSlowBackupIsNotCutOff: reading the group and the upload both take longer than any limit.
func TestSlowBackupIsNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster("orders")
		c.groups["orders"].state = strings.Repeat("x", 4<<20)
		store := s3InMemory(t, func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
			body, _ := io.ReadAll(slowly{r.Body})
			r.Body = io.NopCloser(bytes.NewReader(body))
			s3.ServeHTTP(w, r)
		})
		if f, _, err := SaveTo(t.Context(), slowCluster{c}, store, SaveOptions{}); err != nil || !f.Complete {
			t.Errorf("saved %v, %v", f, err)
		}
	})
}

// TestStalledDownloadContinues: the server stops in the middle of a backup that is being restored.
func TestStalledDownloadContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, want := newHang(t, 1), strings.Repeat("0123456789", 10_000)
		store := s3InMemory(t, func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
			if r.Method == http.MethodGet && h.left.Load() > 0 {
				w = stalling{w, h}
			}
			s3.ServeHTTP(w, r)
		})
		tmp := store.TempDir() + "/file"
		if err := os.WriteFile(tmp, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := store.Put(t.Context(), tmp, "file"); err != nil {
			t.Fatal(err)
		}
		f, err := store.Open(t.Context(), "file")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if got, err := io.ReadAll(f); err != nil || string(got) != want || h.left.Load() > 0 {
			t.Errorf("read %d of %d bytes, %v", len(got), len(want), err)
		}
	})
}

// stalling sends a part of its first write, and hangs.
type stalling struct {
	http.ResponseWriter
	*hang
}

func (s stalling) Write(b []byte) (int, error) {
	_, _ = s.ResponseWriter.Write(b[:len(b)/2])
	s.here()
	return 0, io.ErrClosedPipe
}

// TestObjectLock: the bucket refuses objects and parts without a checksum, and will not delete the
// second backup. All backups succeed, and the others are deleted.
func TestObjectLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inParts atomic.Bool
		store := s3InMemory(t, func(w http.ResponseWriter, r *http.Request, s3 http.Handler) {
			if r.URL.Query().Has("partNumber") {
				inParts.Store(true)
			}
			if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" || r.Method == http.MethodDelete && strings.Contains(r.URL.Path, "T020000Z") {
				_, _ = io.Copy(io.Discard, r.Body)
				w.WriteHeader(http.StatusForbidden)
				_, _ = io.WriteString(w, "<Error><Code>AccessDenied</Code><Message>Object Lock</Message></Error>")
				return
			}
			s3.ServeHTTP(w, r) // compares the checksum with the content
		})
		c := newCluster("orders")
		c.onBackup = func(string) {
			c.groups["orders"].state = "small"
			if time.Now().UTC().Hour() == 3 {
				c.groups["orders"].state = strings.Repeat("x", 17<<20)
			}
		}
		old := store.TempDir() + "/old"
		m, _ := run(t, c, store, 2*time.Hour+30*time.Minute)
		if err := os.WriteFile(old, []byte("old"), 0o600); err != nil { // Prune comes to this one after the locked one
			t.Fatal(err)
		}
		if err := store.Put(t.Context(), old, "diarchy-19990101T000000Z-01000000.backup"); err != nil {
			t.Fatal(err)
		}
		later, log := run(t, c, store, time.Hour)
		files, err := store.List(t.Context())
		if err != nil || len(files) != 2 || files[0].Taken.Hour() != 2 || files[1].Size < 17<<20 {
			t.Errorf("the store has %v, %v", files, err)
		}
		if !inParts.Load() || m.failures+later.failures != 0 || later.unpruned != 1 || !strings.Contains(log, "1 of 2 old backups are left") {
			t.Errorf("in parts: %v; %d failed backups, %d failed deletions:\n%s", inParts.Load(), m.failures+later.failures, later.unpruned, log)
		}
	})
}
