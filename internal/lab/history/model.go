package history

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// Kind is the kind of an operation. Put, CAS and Get work on registers, which start as "". Add
// and Count work on counters, which start at 0. A key must be only one of the two.
type Kind uint8

// The kinds of operations.
const (
	Put   Kind = iota // sets the register to Input.Value
	CAS               // does the same if the register has Input.Expect, and else answers Output.Refused
	Get               // answers the register in Output.Value
	Add               // adds 1 to the counter, and answers the sum in Output.Number
	Count             // answers the counter in Output.Number
)

func (k Kind) String() string { return [...]string{"put", "cas", "get", "add", "count"}[k] }

// Input is an operation on one key. The check finds most if no value is written twice.
type Input struct {
	Kind               Kind
	Key, Value, Expect string
}

// Output is an answer. The check reads only the field that belongs to the operation's [Kind].
type Output struct {
	Value   string
	Number  int64
	Refused bool
}

// unanswered stands in place of an Output. Such an operation always takes effect in the model.
// If it never did in the store, the check puts it after all other operations.
type unanswered struct{}

// cell is the state of one key.
type cell struct {
	value  string
	number int64
}

// model describes registers and counters. Each key is checked separately. Counters reveal a
// command that was executed twice: the counter's history then has no valid order.
var model = porcupine.Model{
	Partition:         byKey,
	Init:              func() any { return cell{} },
	Step:              step,
	DescribeOperation: describe,
}

// step reports whether an operation can have the given output, and returns the next state.
func step(state, input, output any) (bool, any) {
	now, in := state.(cell), input.(Input)
	out, answered := output.(Output)
	switch in.Kind {
	case Put:
		return true, cell{value: in.Value}
	case CAS:
		if now.value != in.Expect {
			return !answered || out.Refused, state
		}
		return !out.Refused, cell{value: in.Value}
	case Get:
		return out.Value == now.value, state
	case Add:
		if answered && out.Number != now.number+1 {
			return false, state
		}
		return true, cell{number: now.number + 1}
	case Count:
		return out.Number == now.number, state
	}
	return false, state
}

func byKey(ops []porcupine.Operation) [][]porcupine.Operation {
	place := map[string]int{}
	var parts [][]porcupine.Operation
	for _, o := range ops {
		key := o.Input.(Input).Key
		i, ok := place[key]
		if !ok {
			i = len(parts)
			place[key], parts = i, append(parts, nil)
		}
		parts[i] = append(parts[i], o)
	}
	return parts
}

func describe(input, output any) string {
	if out, answered := output.(Output); answered {
		return fmt.Sprintf("%+v -> %+v", input, out)
	}
	return fmt.Sprintf("%+v -> no answer", input)
}
