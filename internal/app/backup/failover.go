package backup

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
)

// The old site of a failover may still reach the store. Its backups would be the newest, so that a restore takes them, and
// both sites would prune the new site's. A continuous backup shows the failover by its lines. Without one, a cluster
// whose system group was recovered leaves a mark, named after its tag and that group's incarnation:
//
//	recoveries/1a2b3c4d/65537
const recoveriesDir = "recoveries/"

var errFailedOver = errors.New("the standby has taken over from these nodes, so they neither take nor delete backups: " +
	"keep clients away from them, and repair the link")

// checkSite records this cluster's recovery in the store. It returns errFailedOver if the store has a later one, and the
// standby is unreachable: a standby that answers would tell the cluster of a real failover.
func (s *Schedule) checkSite(ctx context.Context) error {
	if s.Continuous != nil {
		return nil
	}
	_, err := watched(ctx, s, "look for a failover", func(ctx context.Context) (struct{}, error) {
		return struct{}{}, s.compareRecoveries(ctx)
	})
	return err
}

func (s *Schedule) compareRecoveries(ctx context.Context) error {
	system, err := s.Cluster.GroupStatus(ctx, service.SystemGroup)
	if err != nil || system.Incarnation == 0 && system.Health.Standby == nil {
		return err
	}
	store := Objects{Store: s.store}
	folder := recoveriesDir + tagOfGroups([]service.GroupInfo{system.GroupInfo}) + "/"
	latest, err := latestRecovery(ctx, store, folder)
	switch own := system.Incarnation; {
	case err != nil:
		return err
	case precedes(latest, own):
		return archive.Archive{Store: store}.PutMark(ctx, fmt.Sprint(folder, own))
	case !precedes(own, latest):
		return nil
	}
	health, err := s.Health(ctx)
	if err == nil && archive.StandbyIsSilent(&health) {
		return fmt.Errorf("%w; if that was a drill on clones, delete %s", errFailedOver, s.store.Location(fmt.Sprint(folder, latest)))
	}
	return err
}

// latestRecovery returns the highest incarnation in a folder, or 0.
func latestRecovery(ctx context.Context, store Objects, folder string) (latest uint32, _ error) {
	for object, err := range store.List(ctx, folder, "") {
		if err != nil {
			return 0, err
		}
		if incarnation, err := strconv.ParseUint(object.Name, 10, 32); err == nil {
			latest = max(latest, uint32(incarnation))
		}
	}
	return latest, nil
}
