package service

import "github.com/diarchy/diarchy/framework/engine"

// An UnloadableBackup is a group whose scheduled backup has failed its trial, and has passed none since.
type UnloadableBackup struct {
	ID    engine.UUID `json:"id"`
	Group string      `json:"group"`
	// Why is empty if the node has learned of the failure from the place for backups.
	Why string `json:"why,omitempty"`
}

// A BackupStreak counts what has failed in a row in the scheduled backups, under any leader.
type BackupStreak struct {
	// Failures counts attempts, and PruneFailures the backups after which old ones could not be deleted.
	Failures      int `json:"failures,omitempty"`
	PruneFailures int `json:"prune_failures,omitempty"`
	// Version orders the streaks that nodes know.
	Version int64 `json:"version"`
}
