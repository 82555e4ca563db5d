package export

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// Behind says since when the backup destination has lacked entries, and why. The zero value means that it lacks none.
type Behind struct {
	Since time.Time
	Cause string
}

// Publish puts into the replica's status how far the backup destination has got. nil says nothing.
func (f *Feed) Publish(a *service.Archived) { f.archived.Store(a) }

// Published returns what Publish has set. It may be called on nil.
func (f *Feed) Published() *service.Archived {
	if f == nil {
		return nil
	}
	return f.archived.Load()
}

// PublishCheck sets ReplicaStatus.ArchiveCheck.
func (f *Feed) PublishCheck(c *service.ArchiveCheck) { f.check.Store(c) }

// Check returns what PublishCheck has set. It may be called at any time, and on nil.
func (f *Feed) Check() *service.ArchiveCheck {
	if f == nil {
		return nil
	}
	return f.check.Load()
}

// PublishBehind sets what Lag reports. nil says nothing.
func (f *Feed) PublishBehind(b *Behind) { f.behind.Store(b) }

// Lag returns ReplicaStatus.ArchiveLag. It may be called at any time, and on nil.
func (f *Feed) Lag() *service.ArchiveLag {
	if f == nil {
		return nil
	}
	switch b := f.behind.Load(); {
	case b == nil:
		return nil
	case b.Since.IsZero():
		return &service.ArchiveLag{}
	default:
		return &service.ArchiveLag{For: time.Since(b.Since), Cause: b.Cause}
	}
}
