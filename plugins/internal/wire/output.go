package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

const (
	outputResult    = 1<<3 | tagVarint
	outputCall      = 2<<3 | tagVarint
	outputTopic     = 3<<3 | tagBytes
	outputData      = 4<<3 | tagBytes
	outputErr       = 5<<3 | tagBytes
	outputContinues = 6<<3 | tagVarint
)

// An output is the message Output: an fsm.Output, or a part of a long one.
type output struct {
	fsm.Output
	result    uint64 // the place of its result in the batch
	continues bool
}

func (o *output) size() int {
	n := sizeVarintField(o.result) + sizeVarintField(o.Call) + sizeBytesField(len(o.Topic)) + sizeBytesField(len(o.Data)) + sizeBytesField(len(o.Err))
	if o.continues {
		n += 2
	}
	return n
}

// appendTo appends o as a field of an ApplyReply.
func (o *output) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(append(b, replyOutputs), uint64(o.size()))
	b = appendVarintField(b, outputResult, o.result)
	b = appendVarintField(b, outputCall, o.Call)
	b = appendBytesField(b, outputTopic, o.Topic)
	b = appendBytesField(b, outputData, o.Data)
	b = appendBytesField(b, outputErr, o.Err)
	if o.continues {
		b = append(b, outputContinues, 1)
	}
	return b
}

// cut removes from o what follows the first n bytes of Data and of Err, and returns it as the next part.
func (o *output) cut(n int) (rest output, ok bool) {
	data, err := min(len(o.Data), n), min(len(o.Err), n)
	rest = output{Output: fsm.Output{Data: o.Data[data:], Err: o.Err[err:]}, result: o.result, continues: true}
	o.Data, o.Err = o.Data[:data], o.Err[:err]
	return rest, len(rest.Data)+len(rest.Err) > 0
}

func decodeOutput(b []byte) (o output, err error) {
	err = eachField(b, func(tag byte, v value) error {
		switch tag {
		case outputResult:
			o.result = v.num
		case outputCall:
			o.Call = v.num
		case outputTopic:
			o.Topic = string(v.bytes)
		case outputData:
			o.Data = v.bytes
		case outputErr:
			o.Err = string(v.bytes)
		case outputContinues:
			o.continues = v.num != 0
		}
		return nil
	})
	return o, err
}

// addOutput decodes an output and adds it to its result. The parameter "complete" is the number of results
// in earlier messages. The host may have delivered those.
func (f *resultsIn) addOutput(b []byte, complete int) error {
	o, err := decodeOutput(b)
	switch {
	case err != nil:
		return err
	case o.result >= uint64(len(f.results)):
		return fmt.Errorf("an output of result %d, but the batch has %d results, counted from 0", o.result, len(f.results))
	case o.result < uint64(complete):
		return fmt.Errorf("an output of result %d comes in a later message than that result", o.result)
	}
	if o.result != f.outputsOf {
		f.outputsOf, f.outputsBytes = o.result, 0
	}
	if f.outputsBytes += portion.OutputSize(&o.Output); f.outputsBytes > fsmpb.OutputsBytesMax && !f.keepsAll {
		return fmt.Errorf("one output, or the outputs that are sent ahead of an earlier command's result, are over the limit of %d MiB", fsmpb.OutputsBytesMax>>20)
	}
	r := &f.results[o.result]
	if r.Out == nil { // one allocation serves many results, because most have a single output
		if len(f.spare) == 0 {
			f.spare = make([]fsm.Output, min(len(f.results)-int(o.result), 64))
		}
		r.Out, f.spare = f.spare[:0:1], f.spare[1:]
	}
	if !o.continues {
		r.Out = append(r.Out, o.Output)
		return nil
	}
	if len(r.Out) == 0 {
		return errors.New("the first output of a result continues another")
	}
	last := &r.Out[len(r.Out)-1]
	last.Data, last.Err = append(last.Data, o.Data...), last.Err+o.Err
	return nil
}

// handOver is called between two messages. It lets go of the results and outputs that have become too many.
func (f *resultsIn) handOver(held *portion.Held, early portion.Early) error {
	r := &f.results[f.filled]
	whole := len(r.Out) - 1 // the next message may continue the last one
	if f.outputsOf != uint64(f.filled) || f.outputsBytes < portion.HeldBytes || whole < 1 {
		return held.Add(f.filled)
	}
	if err := held.Flush(f.filled); err != nil {
		return err
	}
	early(f.filled, r.Out[:whole])
	r.Out = slices.Delete(r.Out, 0, whole)
	f.outputsBytes = portion.OutputSize(&r.Out[0])
	return nil
}
