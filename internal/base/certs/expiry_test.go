package certs_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/internal/base/certs"
)

const day = 24 * time.Hour

func TestWarningsBeforeTheEnd(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		caLeft, left, valid time.Duration
		want                string
	}{
		"both long":                        {100 * day, 31 * day, 365 * day, ""},
		"certificate":                      {100 * day, 29 * day, 365 * day, "the certificate expires on " + now.Add(29*day).UTC().Format(time.DateOnly)},
		"authority":                        {29 * day, 365 * day, 365 * day, "the authority that signed the certificate expires on " + now.Add(29*day).UTC().Format(time.DateOnly)},
		"both":                             {20 * day, 10 * day, 365 * day, "the authority"},
		"short-lived, about to be renewed": {100 * day, 2 * day, 7 * day, ""},
		"short-lived, old":                 {100 * day, day / 2, 7 * day, "the certificate"},
	} {
		d := dir(t.TempDir())
		if err := certs.CreateCA(d.pair("ca"), certs.CAOptions{Now: now.Add(c.caLeft - 1000*day), Valid: 1000 * day}); err != nil {
			t.Fatal(err)
		}
		d.leaf(t, "ca", "n1", certs.LeafOptions{Now: now.Add(c.left - c.valid), Valid: c.valid})
		var log bytes.Buffer
		s, err := certs.LoadNode(d.files("ca", "n1"), "n1", slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		v := s.Validity()
		if got := v.Warning(now); got == "" != (c.want == "") || !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: %q, expected %q", name, got, c.want)
		}
		if lines := strings.Count(log.String(), "expires on"); (lines == 1) != (c.want != "") {
			t.Errorf("%s: %d warnings in the log:\n%s", name, lines, &log)
		}
		if v.Authority == "" || len(v.Trusted) != 1 || v.Trusted[0] != v.Authority {
			t.Errorf("%s: signed by %q, trusted are %q", name, v.Authority, v.Trusted)
		}
	}
}

func TestCertificateIsLoadedOnceItIsValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := dir(t.TempDir())
		d.ca(t, "ca")
		d.leaf(t, "ca", "n1", certs.LeafOptions{})
		var log bytes.Buffer
		s, err := certs.LoadNode(d.files("ca", "n1"), "n1", slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		d.leaf(t, "ca", "new", certs.LeafOptions{Identity: certs.Identity{Name: "n1"}, Now: time.Now().Add(2 * day), DNS: []string{strings.Repeat("a", 60)}})
		renewed := parse(t, d.path("new.pem"))
		if err := errors.Join(os.Rename(d.path("new.pem"), d.path("n1.pem")), os.Rename(d.path("new-key.pem"), d.path("n1-key.pem"))); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(renewed.NotBefore) - 3*time.Second)
		for range 3 {
			if s.Validity().Expires.Equal(renewed.NotAfter) || s.ReloadError() == nil {
				t.Fatal("the certificate is used before it is valid, or no error says why not")
			}
			time.Sleep(time.Second)
		}
		if !s.Validity().Expires.Equal(renewed.NotAfter) || s.ReloadError() != nil {
			t.Errorf("the valid certificate is not used: %v", s.ReloadError())
		}
		if strings.Count(log.String(), "cannot be used") != 1 {
			t.Errorf("expected one warning:\n%s", &log)
		}
	})
}
