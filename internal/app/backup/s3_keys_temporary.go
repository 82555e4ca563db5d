package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/diarchy/diarchy/internal/base/system/subprocess"
)

const (
	// fetchKeysTimeout is below stallMax, so that the error names the source of the keys.
	fetchKeysTimeout = 20 * time.Second
	// refetchKeysAfter applies to keys without an expiry, and after a failed renewal.
	refetchKeysAfter = time.Minute
	processBytesMax  = 64 << 10
)

// temporaryKeys is a credentials.Provider that renews its keys halfway to their expiry. If that fails, it
// uses them until they expire, which keys without an expiry never do. The S3 library makes one call at a time.
type temporaryKeys struct {
	fetch   func(context.Context) (credentials.Value, error)
	keys    credentials.Value
	renewAt time.Time
}

func (k *temporaryKeys) IsExpired() bool { return !time.Now().Before(k.renewAt) }

func (k *temporaryKeys) Retrieve() (credentials.Value, error) { return k.RetrieveWithCredContext(nil) }

func (k *temporaryKeys) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	ctx := context.Background()
	if cc != nil && cc.Context != nil {
		ctx = cc.Context
	}
	fresh, err := k.fetch(ctx)
	if err == nil {
		k.keys = fresh
	}
	now := time.Now().Round(0) // by the wall clock, like the expiry
	switch left := k.keys.Expiration.Sub(now); {
	case k.keys.AccessKeyID != "" && k.keys.Expiration.IsZero():
		k.renewAt = now.Add(refetchKeysAfter)
	case err != nil && left <= 0: // also if no fetch has succeeded yet
		return credentials.Value{}, err
	case err != nil:
		k.renewAt = now.Add(min(left, refetchKeysAfter))
	default:
		k.renewAt = now.Add(left / 2)
	}
	return k.keys, nil
}

// errProcess marks the errors of a credential_process, which never quote its standard output.
var errProcess = errors.New("credential_process")

// processKeys runs a credential_process. The S3 library would run it without a timeout, and only if it has arguments.
func processKeys(command string, timeout time.Duration) *credentials.Credentials {
	return credentials.New(&temporaryKeys{fetch: func(ctx context.Context) (credentials.Value, error) {
		v, err := runKeyProcess(ctx, command, timeout)
		if err != nil {
			return credentials.Value{}, fmt.Errorf("%w: %w", errProcess, err)
		}
		return v, nil
	}})
}

func runKeyProcess(ctx context.Context, command string, timeout time.Duration) (credentials.Value, error) {
	args := []string{command} // a path with spaces and no arguments has lost its quotes in valueIn
	if _, err := exec.LookPath(command); err != nil {
		if args, err = subprocess.Split(command); err != nil {
			return credentials.Value{}, err
		}
	}
	out, err := subprocess.Output(ctx, args, timeout, processBytesMax)
	if err != nil {
		return credentials.Value{}, err
	}
	var keys struct {
		AccessKeyID, SecretAccessKey, SessionToken string
		Expiration                                 time.Time
	}
	if json.Unmarshal(out, &keys) != nil || keys.AccessKeyID == "" || keys.SecretAccessKey == "" { // the error could quote a key
		return credentials.Value{}, fmt.Errorf("%s printed no keys: expected JSON with AccessKeyId, SecretAccessKey and any Expiration in RFC 3339", args[0])
	}
	return credentials.Value{
		AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken,
		Expiration: keys.Expiration, SignerType: credentials.SignatureV4,
	}, nil
}

// roleKeys gets the keys of a cloud role when they are first needed. The S3 library chooses the kind of role
// by the environment, in the order of the cases below.
func roleKeys(o S3Options) *credentials.Credentials {
	transport := &http.Transport{DialContext: o.dial, DisableKeepAlives: true} // a proxy would answer with its own server's role
	role := &credentials.IAM{Client: &http.Client{Transport: transport}, Region: cmp.Or(o.Region, os.Getenv("AWS_DEFAULT_REGION"))}
	var from string
	switch relative := os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"); {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		from, role.Endpoint = "the web identity's role", cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL"))
		transport.Proxy = http.ProxyFromEnvironment // STS is not local
	case relative != "":
		from, role.Endpoint = "the container's role", cmp.Or(o.containerEndpoint, credentials.DefaultECSRoleEndpoint)+relative
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
		from = "the container's role"
	default:
		from, role.Endpoint = "the instance profile", strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
	}
	return credentials.New(&temporaryKeys{fetch: func(ctx context.Context) (credentials.Value, error) {
		ctx, cancel := context.WithTimeout(ctx, fetchKeysTimeout)
		defer cancel()
		v, err := role.RetrieveWithCredContext(&credentials.CredContext{Context: ctx})
		if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
			err = errors.New("the answer has no keys")
		}
		if err != nil {
			return credentials.Value{}, &KeysError{from, err}
		}
		return v, nil
	}})
}
