package archive_test

import (
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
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
