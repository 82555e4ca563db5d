package fsm

// An Output is something that a machine says besides the answer to the command in hand: an [Event] or
// an [Answer]. Outputs are part of the result, so they must be equal on all replicas. The host reads Data
// for as long as it reads Result.Value.
type Output struct {
	// Call is the Entry.Index of the command that an answer is for, and 0 for an event.
	Call uint64
	// Topic is an event's topic. The host cuts it after [TopicBytesMax] bytes.
	Topic string
	// Data is an event's data or an answer's value. If it is longer than the group allows for a result,
	// clients get an error in its place.
	Data []byte
	// Err is an answer's application error.
	Err string
}

// TopicBytesMax is the length of the longest topic.
const TopicBytesMax = 4096

// Event returns an event for the clients that follow a topic. It needs Capabilities.Events.
//
// Each replica keeps the newest events in memory. A client that falls behind them is told so, and must
// read the state again. So keep whatever must never be lost in the state.
func Event(topic string, data []byte) Output { return Output{Topic: topic, Data: data} }

// Answer returns the answer to the command with the given Entry.Index, whose result was [Later]. It
// needs Capabilities.Callers. The host ignores it if that call has ended.
func Answer(index uint64, value []byte, err string) Output {
	return Output{Call: index, Data: value, Err: err}
}
