package archive_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
	"unicode"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
	"github.com/diarchy/diarchy/raftengine"
)

// An idleSite has only the system group, whose leader has not looked at the store lately.
type idleSite struct {
	incarnation uint32
	number      uint64
	standby     *service.GroupStandby
}

func (s idleSite) identity() engine.GroupIdentity {
	return engine.GroupIdentity{ID: engine.UUID{1}, Incarnation: s.incarnation, Name: service.SystemGroup}
}

func (s idleSite) Groups(context.Context) ([]service.GroupInfo, error) {
	id := s.identity()
	return []service.GroupInfo{{GroupSpec: service.GroupSpec{Name: id.Name}, ID: id.ID, Incarnation: id.Incarnation}}, nil
}

func (s idleSite) GroupStatus(ctx context.Context, _ string) (service.GroupStatus, error) {
	groups, err := s.Groups(ctx)
	status := service.GroupStatus{GroupInfo: groups[0], Leader: "a", Replicas: []service.ReplicaStatus{{Node: "a", Number: s.number}}}
	status.Health.Standby = s.standby
	return status, err
}

// The old site does not know the groups that the new one creates, and would delete their lines as those of destroyed ones.
// Its scheduled backups would be the newest, so that a restore takes them, and the new site deletes its own.
func TestTheOldSiteOfATakeOverKeepsOutOfThePlace(t *testing.T) {
	t.Parallel()
	const recovery = 1 << 16
	for _, before := range []uint32{0, recovery} {
		a := archive.Archive{Store: memstore.New()}
		old := idleSite{before, 100, new(service.GroupStandby)}
		next := idleSite{before + recovery, 9000, new(service.GroupStandby)}
		expect := func(what string, s idleSite, mayDelete bool, refusal error) {
			t.Helper()
			_, err := a.Rank(t.Context(), s)
			if deleting := a.MayDelete(t.Context(), s); mayDelete != (deleting == nil) || !errors.Is(err, refusal) {
				t.Errorf("from incarnation %d, %s: deleting gets %v, and a backup %v", before, what, deleting, err)
			}
		}
		(&namedLine{Archive: a, group: old.identity()}).state(10, old.number, 100)
		expect("before the take-over", old, true, nil)

		(&namedLine{Archive: a, group: next.identity()}).state(20, next.number, 200)
		(&namedLine{Archive: a, group: old.identity()}).state(30, old.number, 300)
		expect("the old site", old, false, archive.ErrTakenOver)
		expect("the new site", next, true, nil)
		old.standby = nil
		expect("an image from before a recovery", old, false, nil)
	}
}

// A watchedSite has a letter for each node, which is its zone. The standby is "s", and nodes in capitals do not answer.
type watchedSite struct {
	idleSite
	nodes string
}

func (s watchedSite) ClusterHealth(context.Context) (service.ClusterHealth, error) {
	h := service.ClusterHealth{Standby: &service.StandbyHealth{Zones: []string{"s"}}}
	for _, letter := range s.nodes {
		h.Nodes = append(h.Nodes, service.NodeHealth{Zone: string(unicode.ToLower(letter)), Reachable: unicode.IsLower(letter)})
	}
	return h, nil
}

func TestATakeOverBesideAStandbyThatAnswersWasADrill(t *testing.T) {
	t.Parallel()
	a, old, next := archive.Archive{Store: memstore.New()}, idleSite{number: 100}, idleSite{incarnation: 1 << 16, number: 9000}
	(&namedLine{Archive: a, group: old.identity()}).state(10, old.number, 100)
	(&namedLine{Archive: a, group: next.identity()}).state(20, next.number, 200)
	for nodes, want := range map[string]bool{"aaAs": false, "aaassS": false, "aaasSS": true, "aaaS": true, "aaA": false} {
		if got, err := a.IsOldSite(t.Context(), watchedSite{old, nodes}); err != nil || got != want {
			t.Errorf("%s: %v, %v", nodes, got, err)
		}
	}
}

// The link is cut in second 10, and the standby takes over in second 20. The old site writes to the place until second 60.
func TestATimeAfterATakeOverIsOneOfTheNewSite(t *testing.T) {
	t.Parallel()
	at := func(second int64) int64 { return time.Date(2030, 1, 1, 0, 0, int(second), 0, time.UTC).UnixNano() }
	jump := func(second int64) uint64 { return uint64(at(second) / 1000) }
	for _, base := range []uint64{0, jump(-3600)} { // the second has been restored before
		for name, c := range map[string]struct {
			newSite func(*namedLine)
			want    string // for the seconds 5, 15, 21, 35 and 55
		}{
			"it has archived from the start": {func(l *namedLine) {
				l.state(0, base, at(0))
				l.piece(12, jump(20)+2, at(28))
				l.piece(14, jump(20)+4, at(40))
			}, "[old old new new refused]"},
			"it has reached the place late": {func(l *namedLine) {
				l.state(12, jump(20)+2, at(28))
				l.piece(14, jump(20)+4, at(58))
			}, "[old old refused new new]"},
			"its first piece is missing": {func(l *namedLine) {
				l.state(8, base+8, at(8))
				l.last = 12
				l.piece(14, jump(20)+4, at(40))
			}, "[old old refused refused refused]"},
			"its first state is on its way": {func(l *namedLine) {
				l.last = 8
				l.piece(12, jump(20)+2, at(28))
			}, "[old old refused refused refused]"},
			"it was restored in second 37": {func(l *namedLine) {
				l.state(8, base+8, at(8))
				l.piece(12, jump(20)+2, at(28))
				l.piece(14, jump(37), at(58))
			}, "[old old new new new]"},
		} {
			l := &namedLine{Archive: archive.Archive{Store: memstore.New()}, group: engine.GroupIdentity{Name: "g", ID: engine.UUID{1}}}
			l.state(0, base, at(0))
			l.piece(6, base+6, at(6))
			l.piece(16, base+16, at(16))
			l.piece(60, base+60, at(60))
			old, err := l.Lines(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			l.group.Incarnation = 1 << 16
			c.newSite(l)
			siteAt := func(second int64) string {
				p, err := l.Plan(t.Context(), l.group.ID, service.Until{Time: at(second)})
				if err != nil {
					return "refused"
				} else if p.Incarnation == 0 {
					return "old"
				}
				return "new"
			}
			if got := fmt.Sprint([]string{siteAt(5), siteAt(15), siteAt(21), siteAt(35), siteAt(55)}); got != c.want {
				t.Errorf("%s, from number %d: %s, expected %s", name, base, got, c.want)
			}
			if l.Wanted = []string{old[0].Tag()}; siteAt(35) != "old" {
				t.Errorf("%s: the old site's line cannot be named", name)
			}
		}
	}
}

// A copy of the cluster stands for the old site, and a recovery of the catalogue for the take-over.
func TestTheOldSiteTakesNoTokenOfTheNewOneAway_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memstore.New(), testPace)
		r.rest()
		grant := func(r *rig, name string) {
			token, rules := sha256.Sum256([]byte(name)), []service.AccessRule{{Right: "read", Groups: "g"}}
			r.must(r.node().SetAccess(r.ctx, service.Grant{Name: name, Token: token[:], Rules: rules}))
		}
		for _, n := range r.nodes {
			r.cluster.Stop(n.Member)
			n.stop()
		}
		dir := t.TempDir()
		r.must(os.CopyFS(dir, os.DirFS(r.cluster.Dir)))
		peers := []engine.NodeID{"n1", "n2", "n3"}
		for _, name := range peers {
			r.must(framework.RecoverGroup(r.ctx, framework.RecoverConfig{
				DataDir: filepath.Join(dir, string(name)), Group: service.SystemGroup, Peers: peers, AcceptLoss: true,
				Engines: map[string]engine.Driver{"raft": raftengine.Driver()},
			}))
		}
		old, next := openRig(t, r.store, testPace, r.cluster.Dir, nil), openRig(t, r.store, testPace, dir, nil)
		next.rest()
		grant(next, "new")
		when := now()
		grant(old, "lost")
		next.rest()

		fresh := newRig(t, memstore.New(), testPace)
		fresh.rest()
		moment := backup.Moment{Archive: next.archive(), Until: when}
		out, err := backup.RestoreUntil(r.ctx, fresh.node(), moment, backup.RestoreOptions{TempDir: t.TempDir(), Access: new(true)})
		r.must(err)
		fresh.rest()
		if grants, _ := fresh.node().AccessRules(); len(grants) != 1 || grants[0].Name != "new" {
			t.Errorf("%+v, %+v", grants, out)
		}
	})
}
