package codec

import "encoding/binary"

// AppendBytes appends data with its length.
func AppendBytes(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// Reader reads varints, and what AppendBytes has written. After an error it returns zero values.
type Reader struct {
	Rest []byte
	Err  error
}

// Uint reads a varint.
func (r *Reader) Uint() uint64 {
	x, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.Rest, r.Err = nil, ErrMalformed
		return 0
	}
	r.Rest = r.Rest[n:]
	return x
}

// Bytes returns a part of the input, or nil if that is empty.
func (r *Reader) Bytes() []byte {
	n := r.length()
	if n == 0 {
		return nil
	}
	data := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return data
}

// length reads a number that is at most the length of the remaining input.
func (r *Reader) length() int {
	n := r.Uint()
	if n > uint64(len(r.Rest)) {
		r.Rest, r.Err = nil, ErrMalformed
		return 0
	}
	return int(n)
}
