package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/diarchy/diarchy/internal/app/archive"
)

func TestObjectsInEachKindOfStore(t *testing.T) {
	key, _ := age.GenerateX25519Identity()
	s3, err := OpenS3("s3://backups/prod", s3Server(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, store := range []Store{Dir(t.TempDir()), s3} {
		o := Objects{Store: store, Recipients: []age.Recipient{key.Recipient()}}
		for _, name := range []string{"a/b/2", "a/b/1", "a/b/3", "a/plain"} {
			d, err := o.Create(t.Context(), name != "a/plain")
			if err == nil {
				_, _ = io.WriteString(d, name)
				_, err = d.Commit(t.Context(), name)
				d.Discard()
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		read := func(name string) (string, error) {
			r, err := o.Open(t.Context(), name)
			if err != nil {
				return "", err
			}
			defer r.Close()
			b, err := io.ReadAll(r)
			return string(b), err
		}
		_, locked := read("a/b/1")
		_, absent := read("a/b/4")
		plain, _ := read("a/plain")
		o.Keys = []age.Identity{key}
		if secret, err := read("a/b/1"); !errors.Is(locked, ErrNoKey) || !errors.Is(absent, fs.ErrNotExist) || plain != "a/plain" || secret != "a/b/1" {
			t.Errorf("%T: %v, %v, %q, %q, %v", store, locked, absent, plain, secret, err)
		}
		if got := fmt.Sprint(namesIn(t, o, "a/", ""), namesIn(t, o, "a/b/", "1"), namesIn(t, o, "none/", "")); got != "[b/ plain] [2 3] []" {
			t.Errorf("%T: %s", store, got)
		}
	}
}

func namesIn(t *testing.T, o Objects, folder, after string) (names []string) {
	for object, err := range o.List(t.Context(), folder, after) {
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, object.Name)
	}
	return names
}

func TestLongFoldersAreListedWhole_long(t *testing.T) {
	s3, err := OpenS3("s3://backups", s3Server(t))
	if err != nil {
		t.Fatal(err)
	}
	for store, count := range map[Store]int{Dir(t.TempDir()): dirPage + 5, s3: 2*listPage + 5} {
		var want []string
		for i := range count {
			want = append(want, fmt.Sprintf("%06d", i))
			path := store.TempDir() + "/" + want[i]
			if err = os.WriteFile(path, nil, 0o600); err == nil && store == s3 {
				err = store.Put(t.Context(), path, want[i])
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := namesIn(t, Objects{Store: store}, "", want[0]); !slices.Equal(got, want[1:]) {
			t.Errorf("%T: %d of %d names", store, len(got), count-1)
		}
	}
}

// The folder of the lines has both.
func TestFoldersAmongObjectsAreListedWhole(t *testing.T) {
	var want []string
	for i := range listPage {
		want = append(want, fmt.Sprintf("%04d/", i), fmt.Sprintf("%04d~", i))
	}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		after := max(r.FormValue("start-after"), r.FormValue("continuation-token"))
		rest := slices.DeleteFunc(slices.Clone(want), func(name string) bool { return name <= after })
		fmt.Fprint(w, "<ListBucketResult>")
		if len(rest) > listPage {
			rest = rest[:listPage]
			fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", rest[listPage-1])
		}
		for _, name := range rest {
			if strings.HasSuffix(name, "/") {
				fmt.Fprintf(w, "<CommonPrefixes><Prefix>%s</Prefix></CommonPrefixes>", name)
			} else {
				fmt.Fprintf(w, "<Contents><Key>%s</Key></Contents>", name)
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	}))
	defer srv.Close()
	s3, err := OpenS3("s3://backups", s3Options(t, srv.URL))
	if err != nil {
		t.Fatal(err)
	}
	if got := namesIn(t, Objects{Store: s3}, "", ""); !slices.Equal(got, want) {
		t.Errorf("%d of %d names", len(got), len(want))
	}
}

func TestAPlaceThatIsGoneIsNotEmpty(t *testing.T) {
	if _, err := Dir(t.TempDir()+"/unmounted").Folder(t.Context(), "a/", ""); err == nil {
		t.Error("it was listed")
	}
}

func TestNothingIsWrittenToAnEmptyMountPoint(t *testing.T) {
	place := t.TempDir() + "/place"
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(place, 0o700))
	o, err := Objects{Store: Dir(place)}.Pin()
	must(errors.Join(err, os.Rename(place, place+".drive"), os.Mkdir(place, 0o700)))
	_, unlisted := archive.All(t.Context(), o)
	if _, err := o.Create(t.Context(), false); !errors.Is(err, archive.ErrReplaced) || !errors.Is(unlisted, archive.ErrReplaced) {
		t.Fatalf("created: %v; listed: %v", err, unlisted)
	}
	must(errors.Join(os.Remove(place), os.Rename(place+".drive", place)))
	d, err := o.Create(t.Context(), false)
	must(err)
	d.Discard()
}

func TestTheHorizonIsTheOldestTimeThatIsKept(t *testing.T) {
	now := time.Now()
	ago := func(hours time.Duration) time.Time { return now.Add(-hours * time.Hour) }
	kept := []File{{Taken: ago(50)}, {Taken: ago(30), Complete: true}, {Taken: ago(6), Complete: true}}
	for k, want := range map[Keep]time.Time{{}: {}, {Last: 2}: ago(30), {For: 40 * time.Hour}: ago(40), {Last: 2, For: time.Hour}: ago(30)} {
		if got := k.horizon(kept, now); !got.Equal(want) || !k.horizon(kept[:1], now).IsZero() {
			t.Errorf("%+v: %v", k, got)
		}
	}
}
