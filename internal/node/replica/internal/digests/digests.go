package digests

import (
	"encoding/json"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// pointsKept is how many points a replica keeps, to compare them with replicas that lag.
const pointsKept = 64

// State has this replica's report for the other replicas, and the sum for the next
// point. Only the applier uses it. Everything but Blind and Points is determined by the
// log.
type State struct {
	service.DigestReport
	Sum uint64 `json:"sum"`
}

// commandDigest hashes one executed command. It includes the command's number, so that
// the sum depends on the order of results.
func commandDigest(e *fsm.Entry, r *fsm.Result) uint64 {
	h := fold(e.Index^0xa0761d6478bd642f, xxhash.Sum64(e.Data)^0xe7037ed1a0b428db)
	h = fold(h^0x8ebc6af09c88c6e3, xxhash.Sum64(r.Value)^0x589965cc75374cc3)
	if r.Err != "" {
		h = fold(h^0x1d8e4e27c47d124f, xxhash.Sum64String(r.Err))
	}
	return h
}

// fold mixes two words into one: it multiplies them and combines the halves of the
// product.
func fold(a, b uint64) uint64 {
	hi, lo := bits.Mul64(a, b)
	return hi ^ lo
}

// Add adds executed commands to the sum, unless the replica is blind.
func (d *State) Add(entries []fsm.Entry, results []fsm.Result) {
	if d.Blind {
		return
	}
	for i := range entries {
		d.Sum += commandDigest(&entries[i], &results[i])
	}
}

// AddOutput adds an event or an answer to the sum. The hash leaves a tick's position out, because
// engines differ in their positions.
func (d *State) AddOutput(at service.EventPosition, o *fsm.Output) {
	if d.Blind {
		return
	}
	h := fold(at.Number^0x2d358dccaa6c78a5, (uint64(at.Count)<<32^o.Call)^0x8bb84b93962eacc9)
	h = fold(h^0x4b33a62ed433d4a3, xxhash.Sum64String(o.Topic)^0x4d5a2da51de1aa47)
	if len(o.Data)+len(o.Err) > 0 {
		h = fold(h^xxhash.Sum64(o.Data), xxhash.Sum64String(o.Err)^0x589965cc75374cc3)
	}
	d.Sum += h
}

// Restart sets the sum back to 0 and drops all points. All replicas do so at the same
// entry of the log. That entry can also add the first new point, even if no command was
// executed since the last point. So the states of an idle group are compared too.
func (d *State) Restart(at engine.Position, number uint64) {
	d.Epoch, d.Sum, d.Blind, d.Points, d.Right = at, 0, false, nil, 0
	d.Marked = max(number, 1) - 1
	d.Judged = d.Marked
}

// AddPoint keeps a point. The parameter "state" is the machine's own digest.
func (d *State) AddPoint(number uint64, state []byte) {
	digest := fold(d.Sum^0xeb44accab455d165, xxhash.Sum64(state)^0x9c6e6877736c46e3)
	if len(d.Points) == pointsKept {
		d.Points = slices.Delete(d.Points, 0, 1)
	}
	d.Points = append(d.Points, service.DigestPoint{Number: number, Digest: digest})
}

// Encode returns the digests for a snapshot.
func (d *State) Encode() ([]byte, error) { return json.Marshal(d) }

// Decode replaces d with encoded digests. Snapshots of the first versions have no
// digests. After such a snapshot the replica is blind.
func (d *State) Decode(b []byte) error {
	*d = State{DigestReport: service.DigestReport{Blind: len(b) == 0}}
	if len(b) == 0 {
		return nil
	}
	if err := json.Unmarshal(b, d); err != nil {
		return codec.Damaged("the digests in the snapshot")
	}
	return nil
}
