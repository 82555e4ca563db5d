package backup

import (
	"context"
	"io"
	"os"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A LocalPlay turns a moment of the continuous backup into the backup of one group, without a cluster.
type LocalPlay struct {
	replica.PlaybackConfig
	Plan  *archive.Plan
	Until service.Until
	// AnyVersion accepts a state whose results differ from the group's.
	AnyVersion bool
}

// To fills an empty file, and rewinds it. The text says where the play has arrived, and what it has compared.
func (p LocalPlay) To(ctx context.Context, file *os.File) (info replica.BackupInfo, arrival string, err error) {
	err = stream(ctx, p.Plan, func(export io.Reader) error {
		return replica.PlayToBackup(ctx, p.PlaybackConfig, export, p.Until, file)
	})
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err == nil {
		info, err = replica.InspectBackup(file)
	}
	if err == nil {
		err = checkArrival(p.Plan, &info, p.AnyVersion, "Give the program of that time")
	}
	if err != nil {
		return info, "", err
	}
	_, err = file.Seek(0, io.SeekStart)
	return info, arrived(Outcome{Result: Restored}, p.Plan, &info).Why, err
}
