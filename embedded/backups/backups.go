// Package backups gives an embedded node the scheduled and the continuous backups that an agent has:
//
//	diarchy.Config{…, Parts: []diarchy.Part{backups.New(backups.Config{Schedule: "@daily", To: "s3://bucket/ledger"})}}
//
// Give every node the same settings, because the nodes that lead take the backups. 'diarchy backup restore' brings a
// backup back, through the port of package clientport. See docs/developing/embedding.md.
package backups

import (
	"maps"
	"strings"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/backupjobs"
	"github.com/diarchy/diarchy/internal/app/config"
)

// Config has the settings of an agent's block "backup". Schedule and To must be set.
type Config struct {
	// Schedule says when to save the whole cluster, as in cron and in UTC: "0 3 * * *" or "@daily".
	Schedule string
	// To is a directory that all nodes share, or "s3://BUCKET/PREFIX".
	To string
	// Continuous also archives every command there within seconds, for a restore to any time.
	Continuous bool
	// The newest Keep backups are kept, and all that are younger than KeepFor. If both are 0, all are kept.
	Keep    int
	KeepFor time.Duration
	// Recipients are public keys of age-keygen, for which the backups are encrypted.
	Recipients []string
	// S3 counts if To begins with "s3://".
	S3 S3
}

// S3 says how to reach an S3-compatible store.
type S3 struct {
	// Endpoint is the server's URL; the default is Amazon's. Region is the bucket's.
	Endpoint, Region string
	// PathStyle puts the bucket into the path of URLs, not into the host name.
	PathStyle bool
	// CredentialsFile is like ~/.aws/credentials. The default is AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
	CredentialsFile string
	// UseRole takes the keys from the cloud role of the server, task or pod instead.
	UseRole bool
}

// New returns the part for [diarchy.Config.Parts]. [diarchy.Open] checks c.
func New(c Config) diarchy.Part {
	return assembly.NewAddon("backups", c.configure, backupjobs.Check, func() assembly.Part { return &backupjobs.Jobs{} })
}

func (c Config) configure(to *config.Config) {
	to.Backup = config.Backup{
		Schedule: c.Schedule, To: c.To, Continuous: c.Continuous, Keep: c.Keep, KeepFor: c.KeepFor,
		Recipients: c.Recipients, S3: config.S3(c.S3),
	}
	to.Secrets.Add(strings.Join(append([]string{c.To, c.S3.Endpoint}, c.Recipients...), "\n"))
	maps.Copy(to.Fields, fields)
}

var fields = map[string]string{
	"backup.schedule":            "backups.Config.Schedule",
	"backup.to":                  "backups.Config.To",
	"backup.keep":                "backups.Config.Keep",
	"backup.keep_for":            "backups.Config.KeepFor",
	"backup.recipients":          "backups.Config.Recipients",
	"backup.s3.credentials_file": "backups.Config.S3.CredentialsFile",
}
