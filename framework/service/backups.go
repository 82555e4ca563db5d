package service

import "github.com/diarchy/diarchy/framework/engine"

// An UnloadableBackup is a group whose scheduled backup has failed its trial, and has passed none since.
type UnloadableBackup struct {
	ID    engine.UUID `json:"id"`
	Group string      `json:"group"`
	// Why is empty if the node has learned of the failure from the place for backups.
	Why string `json:"why,omitempty"`
}
