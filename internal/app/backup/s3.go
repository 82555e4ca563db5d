package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// S3Options configure the connection to an S3-compatible store. Empty fields are read from
// the environment: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, AWS_REGION and AWS_DEFAULT_REGION.
type S3Options struct {
	// Endpoint is the server's URL; default https://s3.amazonaws.com.
	Endpoint string
	Region   string
	// PathStyle puts the bucket into the path of the URL, not into the host name.
	PathStyle bool
	// CredentialsFile is the path of a file in the format of ~/.aws/credentials. If it is empty,
	// the keys come from the environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. If
	// AWS_ACCESS_KEY_ID is not set, they come from the file that AWS_SHARED_CREDENTIALS_FILE names.
	CredentialsFile string
	// UseRole takes the keys from the cloud role of the server, task or pod instead.
	UseRole bool
	// TempDir is the directory that holds each backup until it is uploaded; default os.TempDir.
	TempDir string
	// dial replaces the network in tests.
	dial func(ctx context.Context, network, address string) (net.Conn, error)
	// containerEndpoint replaces the fixed address of ECS's agent in tests.
	containerEndpoint string
}

// s3Scheme begins the address of a store: s3://BUCKET/PREFIX.
const s3Scheme = "s3://"

// IsS3 reports whether a location is in an S3-compatible store.
func IsS3(location string) bool { return strings.HasPrefix(location, s3Scheme) }

// CheckBucket returns an error if no bucket can have the name in s3://BUCKET/PREFIX.
func CheckBucket(location string) error {
	bucket, _, _ := strings.Cut(strings.TrimPrefix(location, s3Scheme), "/")
	return s3utils.CheckValidBucketName(bucket)
}

type s3Store struct {
	client         *minio.Client
	bucket, prefix string
	tempDir        string
	// These say in which order the server has listed names (see Folder).
	seenSorted, seenUnsorted atomic.Bool
}

// OpenS3 returns the store at s3://BUCKET/PREFIX. It reads the keys (see KeysError), except
// those of a role, but does not connect.
func OpenS3(location string, o S3Options) (Store, error) {
	bucket, prefix, _ := strings.Cut(strings.TrimPrefix(location, s3Scheme), "/")
	if !IsS3(location) || bucket == "" {
		return nil, fmt.Errorf("%q: expected s3://BUCKET/PREFIX", location)
	}
	if prefix = strings.Trim(prefix, "/"); prefix != "" {
		prefix += "/"
	}
	endpoint := cmp.Or(o.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"), "https://s3.amazonaws.com")
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.User != nil {
		return nil, errors.New("the S3 endpoint must be a URL with only a host, such as https://s3.example.org:9000")
	}
	keys, err := s3Credentials(o)
	if err != nil {
		return nil, err
	}
	lookup := minio.BucketLookupAuto
	if o.PathStyle {
		lookup = minio.BucketLookupPath
	}
	transport, err := minio.DefaultTransport(u.Scheme == "https")
	if err != nil {
		return nil, err
	}
	transport.ResponseHeaderTimeout = 0 // the library would try again without a word; see stall.go
	if o.dial != nil {
		transport.DialContext, transport.Proxy = o.dial, nil
	}
	client, err := minio.New(u.Host, &minio.Options{
		Creds: keys, Secure: u.Scheme == "https", BucketLookup: lookup, Transport: watchedTransport{transport},
		Region: cmp.Or(o.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION")),
	})
	if err != nil {
		return nil, err
	}
	return &s3Store{client: client, bucket: bucket, prefix: prefix, tempDir: cmp.Or(o.TempDir, os.TempDir())}, nil
}

// step describes an action for errors. It names the bucket, which the errors of some servers leave out.
func (s *s3Store) step(what string) string {
	return fmt.Sprintf("%s in %s at %s", what, s.Location(""), s.client.EndpointURL().Host)
}

func (s *s3Store) explain(what string, err error) error {
	if err == nil {
		return nil
	}
	if request, ok := err.(*url.Error); ok { // its URL says the same as the step, at great length
		err = request.Err
	}
	return fmt.Errorf("%s: %w", s.step(what), err)
}

// List implements Store.
func (s *s3Store) List(ctx context.Context) ([]File, error) {
	return watch(ctx, s.step("list the backups"), func(ctx context.Context) ([]File, error) {
		var out []File
		found := marks{}
		for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix}) {
			if o.Err != nil {
				return nil, s.explain("list the backups", o.Err)
			}
			name := strings.TrimPrefix(o.Key, s.prefix)
			found.add(name)
			if f, ok := parseName(name); ok {
				f.Size = o.Size
				out = append(out, f)
			}
		}
		found.apply(out)
		arrange(out)
		return out, s.explain("list the backups", ctx.Err())
	})
}

// Put implements Store.
func (s *s3Store) Put(ctx context.Context, file, name string) error {
	expect(ctx, s.step("upload"), stallMax)
	if err := s.upload(ctx, file, name); err != nil {
		return s.explain("upload", err)
	}
	return os.Remove(file)
}

func (s *s3Store) upload(ctx context.Context, file, name string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	// A bucket with Object Lock refuses each object and each part without a checksum. MD5 is the one
	// that all servers know. With it the library sends one part at a time, which the watchdog needs.
	up, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, io.NewSectionReader(watchedFile{ctx, f}, 0, info.Size()), info.Size(),
		minio.PutObjectOptions{ContentType: "application/octet-stream", SendContentMd5: true})
	if err == nil && up.Size != info.Size() {
		err = fmt.Errorf("%d of %d bytes arrived", up.Size, info.Size())
	}
	return err
}

// Open implements Store.
func (s *s3Store) Open(ctx context.Context, name string) (io.ReadSeekCloser, error) {
	r := &s3Reader{open: func() (*minio.Object, context.CancelFunc, error) {
		ctx, cancel := context.WithCancel(ctx)
		o, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
		if err != nil {
			cancel()
		}
		return o, cancel, err
	}}
	if err := r.reopen(); err != nil {
		_ = r.Close()
		return nil, s.explain("read "+name, err)
	}
	return r, nil
}

// Remove implements Store.
func (s *s3Store) Remove(ctx context.Context, name string) error {
	return s.explain("delete "+name, s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{}))
}

// Location implements Store.
func (s *s3Store) Location(name string) string { return s3Scheme + path.Join(s.bucket, s.prefix, name) }

// TempDir implements Store.
func (s *s3Store) TempDir() string { return s.tempDir }
