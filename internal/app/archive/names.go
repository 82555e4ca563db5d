package archive

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// The objects of a cluster, below "continuous/CLUSTER/":
//
//	progress.json                                       how far each group is archived (progress.go)
//	nodes/NODE                                          its id; shows that the nodes share the store
//	groups/LINE/states/END-NUMBER-TIME-PROGRAM-ANEW     a state
//	groups/LINE/states/END-due-BUILD                    a note that a state is due from there on
//	groups/LINE/log/END-NUMBER-TIME-AFTER-DECIDES       a piece
//	groups/LINE/log/forked-TAG                          a signpost to a line that was begun beside this one
//	groups/LINE/programs/END-PROGRAM                    a deployed program, for an object that ends there
//	groups/LINE~left-N, groups/LINE~kept-N              the N-th choice about a line (lines.go)
//
// A line is one past of a group, NAME_ID_INCARNATION or NAME_ID_INCARNATION.FORK. Within it, a position always has the
// same entry. A restore is such an entry, and has its backup with it. A recovery begins another line, and so does a fork.
const (
	root         = "continuous/"
	progressKey  = "progress.json"
	nodesDir     = "nodes/"
	groupsDir    = "groups/"
	statesDir    = "states/"
	logDir       = "log/"
	programsDir  = "programs/"
	signpost     = "forked-" // sorts after all pieces
	positionForm = "%020d"   // so that names sort by position
)

// A Store has objects under keys like paths. It is safe for concurrent use.
type Store interface {
	// List yields the objects and folders in a folder, in the order of their names, beginning after the given name. A
	// folder's name ends with "/". A folder that does not exist is empty. An error is the last that it yields.
	List(ctx context.Context, folder, after string) iter.Seq2[Object, error]
	// Create begins an object. If it is secret and the store has recipients, it is encrypted.
	Create(ctx context.Context, secret bool) (Draft, error)
	// Open decrypts an object if it must. Its errors and those of reading match fs.ErrNotExist if there is no such
	// object, and may match ErrDamaged, ErrCold or ErrLocked. After any other, the next attempt may succeed.
	Open(ctx context.Context, key string) (io.ReadCloser, error)
	// Remove removes an object or an empty folder, if it exists.
	Remove(ctx context.Context, key string) error
}

// ErrReplaced says that a store is no longer the one that was written to. A Writer then opens it again.
var ErrReplaced = errors.New("the place has been emptied or replaced, or its drive was mounted or unmounted")

// Why an object that exists cannot be read.
var (
	ErrDamaged = errors.New("it is damaged")
	ErrCold    = errors.New("it is in cold storage")
	ErrLocked  = errors.New("no key fits")
)

// An Object is in a folder of a store.
type Object struct {
	Name string
	Size int64
}

// A Draft is an object that nobody sees yet. The caller must call Discard in the end.
type Draft interface {
	io.Writer
	// Commit makes it appear whole, and returns its size. After an error it may have appeared.
	Commit(ctx context.Context, key string) (int64, error)
	Discard()
}

// An Archive is one cluster's part of a store.
type Archive struct {
	Store   Store
	Cluster engine.UUID
	// Wanted has the tags of the lines that a Plan must take, for the groups that have one of them.
	Wanted []string
}

// All returns the archives in a store.
func All(ctx context.Context, s Store) (all []Archive, _ error) {
	for o, err := range s.List(ctx, root, "") {
		if err != nil {
			return nil, err
		}
		if id, err := engine.ParseUUID(strings.TrimSuffix(o.Name, "/")); err == nil {
			all = append(all, Archive{Store: s, Cluster: id})
		}
	}
	return all, nil
}

func (a Archive) key(rest string) string { return root + a.Cluster.String() + "/" + rest }

// put stores what a function writes, under the key that it returns.
func (a Archive) put(ctx context.Context, secret bool, write func(io.Writer) (key string, _ error)) (size int64, _ error) {
	d, err := a.Store.Create(ctx, secret)
	if err != nil {
		return 0, err
	}
	defer d.Discard()
	key, err := write(d)
	if err != nil {
		return 0, err
	}
	return d.Commit(ctx, key)
}

// PutMark stores an object whose name says everything.
func (a Archive) PutMark(ctx context.Context, key string) error {
	_, err := a.put(ctx, false, func(to io.Writer) (string, error) {
		_, err := fmt.Fprintln(to, path.Base(key)) // the library for S3 sends an empty object without a length, which some servers refuse
		return key, err
	})
	return err
}

// A state is the group's after a point.
type state struct {
	service.LogPoint
	program programID
	// anew: its writer knew that the log does not lead here from the state before.
	anew bool
	size int64
}

// A piece has the entries in (after, Position]. For "decides", see replica.Part.
type piece struct {
	service.LogPoint
	after, decides engine.Position
	size           int64
}

// A program is a deployed one. The object that ends at "at" is the first that needs this copy.
type program struct {
	at engine.Position
	id programID
}

// A note says that the states before a position make poor restores: there the group's state was replaced, or a new
// build has taken over. It outlasts the leader that knows of this.
type note struct {
	at engine.Position
	// build executes the log from there on.
	build buildID
}

// A buildID stands for the checksums of a plugin. It is 0 for a machine inside the node, and if the build is not known.
type buildID uint32

func buildIDOf(b service.Build) buildID {
	if !b.IsPlugin() {
		return 0
	}
	return buildID(digest(b.SHA256, "/", b.FilesSHA256))
}

// A programID stands for the name of a deployed machine. It is 0 for any other.
type programID uint64

func programOf(machine string) programID {
	if !service.IsDeployed(machine) {
		return 0
	}
	sum := sha256.Sum256([]byte(machine))
	return programID(binary.BigEndian.Uint64(sum[:]) | 1)
}

const (
	stateForm   = positionForm + "-%d-%d-%x-%t"
	pieceForm   = positionForm + "-%d-%d-%d-%d"
	programForm = positionForm + "-%x"
	noteForm    = positionForm + "-due-%x"
)

func (s state) name() string {
	return fmt.Sprintf(stateForm, s.Position, s.Number, s.Time, s.program, s.anew)
}

func (p piece) name() string {
	return fmt.Sprintf(pieceForm, p.Position, p.Number, p.Time, p.after, p.decides)
}

func (p program) name() string { return fmt.Sprintf(programForm, p.at, p.id) }

func (n note) name() string { return fmt.Sprintf(noteForm, n.at, n.build) }

// scan reads a name of a form. The caller finds a wrong one by writing it again.
func scan(name, form string, fields ...any) {
	_, _ = fmt.Sscanf(name, strings.Replace(form, positionForm, "%d", 1), fields...)
}

func parseState(o Object) (s state) {
	scan(o.Name, stateForm, &s.Position, &s.Number, &s.Time, &s.program, &s.anew)
	s.size = o.Size
	return s
}

func parsePiece(o Object) (p piece) {
	scan(o.Name, pieceForm, &p.Position, &p.Number, &p.Time, &p.after, &p.decides)
	p.size = o.Size
	return p
}

func parseProgram(o Object) (p program) {
	scan(o.Name, programForm, &p.at, &p.id)
	return p
}

// each yields the objects in a line's folder, and ignores other files.
func each[T interface{ name() string }](ctx context.Context, l Line, dir, after string, parse func(Object) T) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		for o, err := range l.Store.List(ctx, l.key(dir), after) {
			if t := parse(o); (err != nil || t.name() == o.Name) && !yield(t, err) {
				return
			}
		}
	}
}

func collect[T any](seq iter.Seq2[T, error]) (all []T, _ error) {
	for t, err := range seq {
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	return all, nil
}

func (l Line) states(ctx context.Context) ([]state, error) {
	states, _, err := l.statesAndNotes(ctx)
	return states, err
}

func (l Line) statesAndNotes(ctx context.Context) (states []state, notes []note, _ error) {
	for o, err := range l.Store.List(ctx, l.key(statesDir), "") {
		if err != nil {
			return nil, nil, err
		}
		var n note
		if s := parseState(o); s.name() == o.Name {
			states = append(states, s)
		} else if scan(o.Name, noteForm, &n.at, &n.build); n.name() == o.Name {
			notes = append(notes, n)
		}
	}
	return states, notes, nil
}

// lastNotes returns those with the highest position. Which of them was written last is not known.
func lastNotes(notes []note) []note {
	return slices.DeleteFunc(slices.Clone(notes), func(n note) bool { return n.at < notes[len(notes)-1].at })
}

func (l Line) programs(ctx context.Context) ([]program, error) {
	return collect(each(ctx, l, programsDir, "", parseProgram))
}

// pieces yields those that end after a position, in the order of their ends. They may overlap.
func (l Line) pieces(ctx context.Context, after engine.Position) iter.Seq2[piece, error] {
	return l.piecesAndSignposts(ctx, after, new([]string))
}

// piecesAndSignposts is like pieces, and also collects the names of the signposts.
func (l Line) piecesAndSignposts(ctx context.Context, after engine.Position, signposts *[]string) iter.Seq2[piece, error] {
	return each(ctx, l, logDir, fmt.Sprintf(positionForm, after+1), func(o Object) piece {
		if strings.HasPrefix(o.Name, signpost) {
			*signposts = append(*signposts, o.Name)
		}
		return parsePiece(o)
	})
}

// A run is a stretch of the log without a hole.
type run struct {
	after engine.Position
	end   service.LogPoint
}

// extend adds a stretch that ends at or after all runs.
func extend(runs []run, r run) []run {
	for len(runs) > 0 && runs[len(runs)-1].end.Position >= r.after {
		r.after, runs = min(r.after, runs[len(runs)-1].after), runs[:len(runs)-1]
	}
	return append(runs, r)
}
