//go:build unix

package backup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// mockCloud is a bucket, and every service that gives out the keys of a role. The id of a key names its service.
type mockCloud struct {
	options  S3Options
	refuses  atomic.Bool
	requests atomic.Int32
}

// newMockCloud points every endpoint to the mock. Its options can dial nothing else.
func newMockCloud(t *testing.T, acceptedKey string) *mockCloud {
	c := new(mockCloud)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		const keys = `{"Code":"Success","AccessKeyId":%q,"SecretAccessKey":"s","Token":"session","Expiration":"2999-01-01T00:00:00Z"}`
		c.requests.Add(1)
		switch path, authorization := r.URL.Path, r.Header.Get("Authorization"); {
		case c.refuses.Load():
			w.WriteHeader(http.StatusForbidden)
		case path == credentials.TokenPath:
			fmt.Fprint(w, "v2")
		case path == credentials.DefaultIAMSecurityCredsPath:
			fmt.Fprint(w, "role")
		case path == credentials.DefaultIAMSecurityCredsPath+"role" && r.Header.Get(credentials.TokenRequestHeader) == "v2":
			fmt.Fprintf(w, keys, "instance")
		case path == "/task", path == "/pod" && authorization == "jwt":
			fmt.Fprintf(w, keys, path[1:])
		case path == "/sts" && r.FormValue("WebIdentityToken") == "jwt" && r.FormValue("RoleArn") == "arn":
			fmt.Fprint(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult>
				<Credentials><AccessKeyId>web</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken></Credentials>
				</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
		case strings.Contains(authorization, "Credential="+acceptedKey+"/") && r.Header.Get("X-Amz-Security-Token") == "session":
			fmt.Fprint(w, "<ListBucketResult></ListBucketResult>")
		default:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	t.Cleanup(s.Close)
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", s.URL+"/")
	t.Setenv("AWS_ENDPOINT_URL_STS", s.URL+"/sts")
	c.options = S3Options{Endpoint: s.URL, containerEndpoint: s.URL, Region: "here", PathStyle: true}
	c.options.dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != s.Listener.Addr().String() {
			t.Errorf("%s is not the mock", address)
			return nil, net.ErrClosed
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	return c
}

func (c *mockCloud) list(ctx context.Context) error {
	s, err := OpenS3("s3://backups", c.options)
	if err == nil {
		_, err = s.List(ctx)
	}
	return err
}

func fileWith(t *testing.T, name, text string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestKeysOfACloudRole(t *testing.T) {
	token := fileWith(t, "token", "jwt")
	for kind, env := range map[string]map[string]string{
		"instance": nil,
		"task":     {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": "/task"},
		"pod":      {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "MOCK/pod", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token},
		"web":      {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn"},
	} {
		t.Run(kind, func(t *testing.T) {
			c := newMockCloud(t, kind)
			for name, value := range env {
				t.Setenv(name, strings.Replace(value, "MOCK", c.options.Endpoint, 1))
			}
			if err := c.list(t.Context()); err == nil || c.requests.Load() > 0 {
				t.Errorf("without the setting: %d requests, %v", c.requests.Load(), err)
			}
			c.options.UseRole = true
			if err := c.list(t.Context()); err != nil {
				t.Error(err)
			}
			c.refuses.Store(true)
			if err := c.list(t.Context()); !errors.As(err, new(*KeysError)) {
				t.Errorf("a refused role: %v", err)
			}
		})
	}
}

func TestKeysOfACredentialProcess(t *testing.T) {
	c := newMockCloud(t, "process")
	program := fileWith(t, "get keys", `#!/bin/sh
echo '{"Version":1,"AccessKeyId":"process","SecretAccessKey":"hunter2","SessionToken":"session"'
case $1 in
fail) echo 'not allowed' >&2; exit 3;;
garble) echo ',"Expiration":"hunter2"';;
hang) sleep 600;;
esac
echo '}'`)
	for _, section := range []string{"default", "profile default"} {
		for args, want := range map[string]string{"": "", "'a b'": "", "fail hunter2": ": exit status 3: not allowed", "garble": " printed no keys"} {
			c.options.CredentialsFile = fileWith(t, "keys", fmt.Sprintf("[%s]\ncredential_process = %q %s\n", section, program, args))
			err := c.list(t.Context())
			if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), program+want) || strings.Contains(err.Error(), "hunter2")) {
				t.Errorf("[%s] with %q: %v", section, args, err)
			}
		}
	}
	_, err := processKeys(fmt.Sprintf("%q hang", program), 50*time.Millisecond).GetWithContext(nil)
	if !errors.Is(err, errProcess) || !strings.Contains(err.Error(), "did not finish") {
		t.Errorf("a process that hangs: %v", err)
	}
}

func TestTemporaryKeysAreRenewedAndOutlastAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		fetches, began, down := 0, time.Now(), errors.New("down")
		keys := credentials.New(&temporaryKeys{fetch: func(context.Context) (credentials.Value, error) {
			fetches++
			return credentials.Value{AccessKeyID: fmt.Sprint(fetches), Expiration: time.Now().Add(time.Hour)}, failure
		}})
		for _, step := range []struct {
			minute  time.Duration
			failure error
			key     string
		}{{0, nil, "1"}, {29, nil, "1"}, {30, nil, "2"}, {60, down, "2"}, {60, nil, "2"}, {90, down, ""}, {90, nil, "5"}} {
			time.Sleep(step.minute*time.Minute - time.Since(began))
			failure = step.failure
			if v, err := keys.GetWithContext(nil); v.AccessKeyID != step.key || (err != nil) != (step.key == "") {
				t.Errorf("minute %d: key %q, %v; expected %q", step.minute, v.AccessKeyID, err, step.key)
			}
		}
	})
}

func TestKeysWithoutAnExpiryOutlastAnyOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		fetches, began, down := 0, time.Now(), errors.New("down")
		keys := credentials.New(&temporaryKeys{fetch: func(context.Context) (credentials.Value, error) {
			fetches++
			return credentials.Value{AccessKeyID: fmt.Sprint(fetches)}, failure
		}})
		for _, step := range []struct {
			second  time.Duration
			failure error
			key     string
		}{{0, down, ""}, {0, nil, "2"}, {59, nil, "2"}, {60, down, "2"}, {119, nil, "2"}, {86400, down, "2"}, {86460, nil, "5"}} {
			time.Sleep(step.second*time.Second - time.Since(began))
			failure = step.failure
			if v, err := keys.GetWithContext(nil); v.AccessKeyID != step.key || (err != nil) != (step.key == "") {
				t.Errorf("second %d: key %q, %v; expected %q", step.second, v.AccessKeyID, err, step.key)
			}
		}
	})
}
