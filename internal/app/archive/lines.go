package archive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// A cluster that is put back to an image has the same groups as before, in the same incarnations, and so has a copy of
// it. But they use the same positions for other entries. So a leader appends only to a line whose end lies in its own
// past. If there is none, it begins another: the archive has forked (course.go).
//
// The store cannot tell which side is the real one. So both lines count, until an operator chooses a cluster. That marks
// the other lines as left. They can be restored by their tags, and are deleted like those of a destroyed group. The
// marks are objects of their own, in the listing of the lines, so a bucket need not replace or delete anything.

// A Line is the log of one past of a group.
type Line struct {
	Archive
	engine.GroupIdentity
	// fork is 0 for the first line of an incarnation.
	fork uint32
	// choices counts how often the line has been left, or kept after all.
	choices int
}

func (l Line) name() string {
	name := fmt.Sprintf("%s_%s_%010d", l.Name, l.ID, l.Incarnation)
	if l.fork != 0 {
		name += "." + l.Tag()
	}
	return name
}

func (l Line) key(rest string) string { return l.Archive.key(groupsDir + l.name() + "/" + rest) }

// Tag is the short name by which operators and nodes know the line.
func (l Line) Tag() string {
	if l.fork == 0 {
		return fmt.Sprintf("%08x", digest(l.name()))
	}
	return fmt.Sprintf("%08x", l.fork)
}

func digest(of ...any) uint32 {
	sum := sha256.Sum256(fmt.Append(nil, of...))
	return binary.BigEndian.Uint32(sum[:]) | 1
}

// tagged returns the line of the same incarnation that has a tag. "" is the first.
func (l Line) tagged(tag string) Line {
	first := Line{Archive: l.Archive, GroupIdentity: l.GroupIdentity}
	if fork, err := strconv.ParseUint(tag, 16, 32); err == nil && tag != first.Tag() {
		first.fork = uint32(fork)
	}
	return first
}

func (l Line) is(other Line) bool {
	return l.GroupIdentity == other.GroupIdentity && l.fork == other.fork
}

// IsLeft reports whether an operator has chosen another line in its place.
func (l Line) IsLeft() bool { return l.choices%2 == 1 }

// choice returns the name of the mark that makes the n-th choice.
func (l Line) choice(n int) string {
	if n%2 == 1 {
		return fmt.Sprint(l.name(), "~left-", n)
	}
	return fmt.Sprint(l.name(), "~kept-", n)
}

// parseLine reads the name of a line. The caller finds a wrong one by writing it again.
func (a Archive) parseLine(name string) Line {
	l, parts := Line{Archive: a}, strings.Split(name, "_")
	if n := len(parts) - 2; n > 0 {
		number, tag, _ := strings.Cut(parts[n+1], ".")
		incarnation, _ := strconv.ParseUint(number, 10, 32)
		fork, _ := strconv.ParseUint(tag, 16, 32)
		l.ID, _ = engine.ParseUUID(parts[n])
		l.Name, l.Incarnation, l.fork = strings.Join(parts[:n], "_"), uint32(incarnation), uint32(fork)
	}
	return l
}

// Lines returns all lines, in the order of their names.
func (a Archive) Lines(ctx context.Context) (lines []Line, _ error) {
	choices := map[string]int{}
	for o, err := range a.Store.List(ctx, a.key(groupsDir), "") {
		if err != nil {
			return nil, err
		}
		name, choice, _ := strings.Cut(strings.TrimSuffix(o.Name, "/"), "~")
		_, count, _ := strings.Cut(choice, "-")
		n, _ := strconv.Atoi(count)
		switch l := a.parseLine(name); o.Name {
		case l.name() + "/":
			lines = append(lines, l)
		case l.choice(n):
			choices[name] = max(choices[name], n)
		}
	}
	for i := range lines {
		lines[i].choices = choices[lines[i].name()]
	}
	return lines, nil
}

func (a Archive) linesOf(ctx context.Context, group engine.UUID) ([]Line, error) {
	lines, err := a.Lines(ctx)
	return where(lines, func(l Line) bool { return l.ID == group }), err
}

func where(lines []Line, keep func(Line) bool) []Line {
	return slices.DeleteFunc(slices.Clone(lines), func(l Line) bool { return !keep(l) })
}

func isKept(l Line) bool { return !l.IsLeft() }

// CheckWanted refuses a tag that no line has.
func (a Archive) CheckWanted(ctx context.Context) error {
	if len(a.Wanted) == 0 {
		return nil
	}
	lines, err := a.Lines(ctx)
	for _, tag := range a.Wanted {
		if err == nil && !slices.ContainsFunc(lines, func(l Line) bool { return l.Tag() == tag }) {
			err = fmt.Errorf("its continuous backup has no line %q: 'diarchy backup list' shows them", tag)
		}
	}
	return err
}

// An age says when the cluster has had an incarnation.
type age struct {
	incarnation uint32
	number      uint64 // of its last command
	ran         int64  // the last time at which it is known to have run
}

// compare puts the earlier incarnation first. Their own numbers only count the recoveries that have led to them: a group
// may have been recovered twice from the same past, and the first attempt given up. So their times decide. But a clock may
// have been ahead, so more recoveries win if the last is also the newer one, as the jump of the commands' numbers shows.
func (a age) compare(b age) int {
	recoveries := cmp.Compare(catalogue.LeastRival(a.incarnation), catalogue.LeastRival(b.incarnation))
	switch {
	case a.incarnation == 0 || b.incarnation == 0:
		return cmp.Compare(a.incarnation, b.incarnation)
	case recoveries != 0 && recoveries == cmp.Compare(a.number, b.number):
		return recoveries
	}
	return cmp.Or(cmp.Compare(a.ran, b.ran), cmp.Compare(a.incarnation, b.incarnation))
}

// agesOf returns the incarnations of some lines of a group, the earliest first.
func agesOf(ctx context.Context, lines []Line, marks progress) (ages []age, _ error) {
	for _, l := range lines {
		if n := len(ages); n == 0 || ages[n-1].incarnation != l.Incarnation {
			ages = append(ages, age{incarnation: l.Incarnation})
		}
		if l.Incarnation == 0 {
			continue // all others come from it
		}
		t, err := l.readTip(ctx)
		if err != nil {
			return nil, err
		}
		a := &ages[len(ages)-1]
		a.number, a.ran = max(a.number, t.last().Number), max(a.ran, t.ran(marks[l.name()]))
	}
	slices.SortStableFunc(ages, age.compare)
	return ages, nil
}

// A company is the lines of a group as they matter to one that is being written.
type company struct {
	lines []Line
	// others are the other incarnations that have a line which is not left.
	others []age
}

func (l Line) companyIn(ctx context.Context, lines []Line, marks progress) (company, error) {
	others, err := agesOf(ctx, where(lines, func(o Line) bool { return isKept(o) && o.Incarnation != l.Incarnation }), marks)
	return company{lines, others}, err
}

// rivals returns the lines that a restore could take in place of one whose group has come to a command, and runs now.
func (c company) rivals(own Line, number uint64) []Line {
	now := age{own.Incarnation, number, time.Now().UnixNano()}
	return where(c.lines, func(l Line) bool {
		isLater := slices.ContainsFunc(c.others, func(a age) bool { return a.incarnation == l.Incarnation && a.compare(now) > 0 })
		return isKept(l) && !l.is(own) && (l.Incarnation == own.Incarnation || isLater)
	})
}

func (c company) hasLeft(own Line) bool {
	return slices.ContainsFunc(c.lines, func(l Line) bool { return l.is(own) && l.IsLeft() })
}

// A Choice says what has become of the lines of a group. They are named by their tags.
type Choice struct {
	Group string   `json:"group"`
	Kept  string   `json:"kept,omitempty"`
	Left  []string `json:"left,omitempty"`
	// Err says why the choice is not made, or only in part.
	Err string `json:"error,omitempty"`
}

// A Cluster is one that runs, and writes to the archive. A framework.Node implements it.
type Cluster interface {
	Groups(ctx context.Context) ([]service.GroupInfo, error)
	GroupStatus(ctx context.Context, group string) (service.GroupStatus, error)
}

func leaderOf(s *service.GroupStatus) service.ReplicaStatus {
	if i := slices.IndexFunc(s.Replicas, func(r service.ReplicaStatus) bool { return r.Node == s.Leader }); i >= 0 {
		return s.Replicas[i]
	}
	return service.ReplicaStatus{}
}

// Choose keeps the lines that a cluster writes, and leaves their rivals. It returns the groups that had a choice. It can
// be repeated, and undone by choosing the other cluster.
func (a Archive) Choose(ctx context.Context, c Cluster) (choices []Choice, _ error) {
	marks, err := a.readProgress(ctx)
	if err != nil {
		return nil, err
	}
	all, err := a.Lines(ctx)
	if err != nil {
		return nil, err
	}
	groups, err := c.Groups(ctx)
	for _, g := range groups {
		lines := where(all, func(l Line) bool { return l.ID == g.ID })
		if len(lines) == 0 || len(lines) == 1 && isKept(lines[0]) {
			continue
		}
		choice := Choice{Group: g.Name}
		if err := choose(ctx, c, lines, marks, &choice); err != nil {
			choice.Err = err.Error()
		}
		if choice.Kept != "" || choice.Err != "" {
			choices = append(choices, choice)
		}
	}
	return choices, err
}

func choose(ctx context.Context, c Cluster, lines []Line, marks progress, choice *Choice) error {
	s, err := c.GroupStatus(ctx, choice.Group)
	if err != nil {
		return err
	}
	leader := leaderOf(&s)
	i := slices.IndexFunc(lines, func(l Line) bool { return leader.Archived != nil && l.Tag() == leader.Archived.Line })
	if i < 0 {
		return fmt.Errorf("its line cannot be restored yet: see 'diarchy group status %s', and choose again", choice.Group)
	}
	own := lines[i]
	others, err := own.companyIn(ctx, lines, marks)
	if err != nil {
		return err
	}
	if own.IsLeft() { // first, so that the group never has only lines that are left
		if err := own.turn(ctx); err != nil {
			return err
		}
		choice.Kept = own.Tag()
	}
	for _, l := range others.rivals(own, leader.Number) {
		if err := l.turn(ctx); err != nil {
			return err
		}
		choice.Kept, choice.Left = own.Tag(), append(choice.Left, l.Tag())
	}
	return nil
}

// turn leaves a line that is kept, and keeps one that is left.
func (l Line) turn(ctx context.Context) error {
	return l.PutMark(ctx, l.Archive.key(groupsDir+l.choice(l.choices+1)))
}

// ErrLeft means that an operator has chosen another cluster in place of this one.
var ErrLeft = errors.New("another cluster was chosen as the real one in this place: give this one another, " +
	"or see 'diarchy backup choose --help'")

// ErrTakenOver means that the cluster is the old site of a take-over, and has yet to hear of that.
var ErrTakenOver = errors.New("the continuous backup shows that the standby has taken over from these nodes: " +
	"keep clients away from them, and repair the link")

// isOvertaken reports whether a restore would prefer another incarnation of a group to the one that runs. The store tells
// that at once, while an idle leader takes minutes to find out.
func (a Archive) isOvertaken(ctx context.Context, all []Line, s *service.GroupStatus) (bool, error) {
	others := where(all, func(l Line) bool { return l.ID == s.ID && l.Incarnation != s.Incarnation && isKept(l) })
	if len(others) == 0 {
		return false, nil
	}
	marks, err := a.readProgress(ctx)
	if err != nil {
		return false, err
	}
	own := Line{Archive: a, GroupIdentity: engine.GroupIdentity{ID: s.ID, Incarnation: s.Incarnation, Name: s.Name}}
	company, err := own.companyIn(ctx, others, marks)
	return len(company.rivals(own, leaderOf(s).Number)) > 0, err
}

// checkNotTakenOver returns ErrTakenOver if the cluster has a standby, and another catalogue has overtaken its own.
func (a Archive) checkNotTakenOver(ctx context.Context, all []Line, c Cluster) error {
	s, err := c.GroupStatus(ctx, service.SystemGroup)
	if err != nil || s.Health.Standby == nil {
		return err
	}
	overtaken, err := a.isOvertaken(ctx, all, &s)
	if overtaken {
		return ErrTakenOver
	}
	return err
}

// Rank returns a small number that differs between the copies of a cluster while their archive has forked, and is
// otherwise 0. The error is ErrLeft if the cluster writes a line that is left, and may be ErrTakenOver.
func (a Archive) Rank(ctx context.Context, c Cluster) (rank int, _ error) {
	all, err := a.Lines(ctx)
	if err != nil {
		return 0, err
	}
	if err := a.checkNotTakenOver(ctx, all, c); errors.Is(err, ErrTakenOver) { // after any other, the rank still matters
		return 0, err
	}
	groups, err := c.Groups(ctx)
	ranked := false
	for _, g := range groups {
		lines := where(all, func(l Line) bool { return l.ID == g.ID && l.Incarnation == g.Incarnation })
		if len(lines) < 2 && !slices.ContainsFunc(lines, Line.IsLeft) {
			continue
		}
		s, _ := c.GroupStatus(ctx, g.Name) // a group that is down has no line
		archived := leaderOf(&s).Archived
		isOwn := func(l Line) bool { return archived != nil && l.Tag() == archived.Line }
		if slices.ContainsFunc(where(lines, Line.IsLeft), isOwn) {
			return 0, ErrLeft
		}
		if kept := where(lines, isKept); !ranked && len(kept) > 1 && slices.ContainsFunc(kept, isOwn) {
			rank, ranked = slices.IndexFunc(kept, isOwn), true
		}
	}
	return rank, err
}

// MayDelete returns an error while the cluster must delete no backup, because it may not be the real one. Then the
// newest backups would be its own, and those that it deletes the last of the real past. It would also take the groups
// that the real one has created since for destroyed ones.
func (a Archive) MayDelete(ctx context.Context, c Cluster) error {
	all, err := a.Lines(ctx)
	if err != nil {
		return err
	}
	groups, err := c.Groups(ctx)
	for _, g := range groups {
		s, _ := c.GroupStatus(ctx, g.Name) // of a group that is down, only the store can tell
		s.GroupInfo = g
		leader := leaderOf(&s)
		kept := where(all, func(l Line) bool { return l.ID == g.ID && l.Incarnation == g.Incarnation && isKept(l) })
		overtaken, err := a.isOvertaken(ctx, all, &s)
		switch check := leader.ArchiveCheck; {
		case err != nil:
			return err
		case overtaken, len(kept) > 1, check != nil && check.Forked:
			return fmt.Errorf("the continuous backup of group %s has forked: see 'diarchy backup choose --help'", g.Name)
		case len(kept) > 0 && check == nil && leader.ArchiveLag != nil && leader.Archived == nil:
			return fmt.Errorf("the leader of group %s has not compared the continuous backup with its own past yet", g.Name)
		}
	}
	return err
}
