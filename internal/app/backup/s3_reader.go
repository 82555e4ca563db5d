package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/minio/minio-go/v7"
)

// An s3Reader reads an object, and opens it again if the connection is lost or stalls. This happens
// during restores: while a large group is loaded, nothing is read, and servers close idle
// connections.
type s3Reader struct {
	open   func() (*minio.Object, context.CancelFunc, error)
	object *minio.Object
	cancel context.CancelFunc // ends the requests of object
	at     int64
	failed int // attempts since the last byte arrived
}

const s3Attempts = 5

// reopen replaces the object by a new one at the same offset.
func (r *s3Reader) reopen() error {
	object, cancel, err := r.open()
	if err != nil {
		return err
	}
	_ = r.Close()
	r.object, r.cancel = object, cancel
	return r.limited(func() error {
		_, err := object.Stat() // GetObject itself sends no request
		if err == nil && r.at > 0 {
			_, err = object.Seek(r.at, io.SeekStart)
		}
		return err
	})
}

// limited cancels a call of the object that takes longer than stallMax.
func (r *s3Reader) limited(call func() error) error {
	timer := time.AfterFunc(stallMax, r.cancel)
	err := call()
	if !timer.Stop() && err != nil {
		return fmt.Errorf("the server sent nothing for %s", stallMax)
	}
	return err
}

func (r *s3Reader) Read(p []byte) (n int, err error) {
	for {
		err = r.limited(func() (err error) { n, err = r.object.Read(p); return err })
		r.at += int64(n)
		if n > 0 {
			r.failed = 0
		}
		if err == nil || errors.Is(err, io.EOF) {
			return n, err
		}
		if n > 0 {
			return n, nil // the next call gets the error again
		}
		if r.failed++; r.failed >= s3Attempts || r.reopen() != nil {
			return 0, err
		}
	}
}

func (r *s3Reader) Seek(offset int64, whence int) (at int64, err error) {
	if at, err = r.object.Seek(offset, whence); err == nil { // sends no request, because the size is known
		r.at = at
	}
	return at, err
}

func (r *s3Reader) Close() error {
	if r.object == nil {
		return nil
	}
	defer r.cancel()
	return r.object.Close()
}
