package wire

import (
	"encoding/binary"
	"math"

	"github.com/diarchy/diarchy/fsm"
)

const (
	noticeKind   = 1<<3 | tagVarint
	noticeCaller = 2<<3 | tagVarint
	noticeCall   = 3<<3 | tagVarint
)

func sizeNotice(n fsm.Notice) int {
	return sizeVarintField(uint64(n.Kind)) + sizeVarintField(n.Caller) + sizeVarintField(n.Call)
}

// appendNotice appends n as a field of an ApplyRequest.
func appendNotice(b []byte, n fsm.Notice) []byte {
	b = binary.AppendUvarint(append(b, requestNotices), uint64(sizeNotice(n)))
	b = appendVarintField(b, noticeKind, uint64(n.Kind))
	b = appendVarintField(b, noticeCaller, n.Caller)
	return appendVarintField(b, noticeCall, n.Call)
}

func decodeNotice(b []byte) (n fsm.Notice, err error) {
	err = eachField(b, func(tag byte, v value) error {
		switch tag {
		case noticeKind:
			n.Kind = fsm.NoticeKind(min(v.num, math.MaxUint8)) // an unknown kind must stay unknown
		case noticeCaller:
			n.Caller = v.num
		case noticeCall:
			n.Call = v.num
		}
		return nil
	})
	return n, err
}
