//go:build !linux

package bench

import "errors"

func diskWrites(string) (bytes, requests float64, err error) { return 0, 0, errors.ErrUnsupported }
