package config

import (
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
)

// secretFiles returns the settings that name files with secrets.
func (c *Config) secretFiles() []struct{ path, file string } {
	return []struct{ path, file string }{
		{"client.token_file", c.Client.TokenFile}, {"client.readonly_token_file", c.Client.ReadonlyTokenFile},
		{"gossip.encrypt_file", c.Gossip.EncryptFile}, {"tls.key_file", c.TLS.KeyFile}, {"tls.ca_key_file", c.TLS.CAKeyFile},
		{"backup.s3.credentials_file", c.Backup.S3.CredentialsFile},
	}
}

// Redact returns the sorted problems, with no secret in their places and messages.
func (c *Config) Redact(ps Problems) Problems {
	for _, f := range c.secretFiles() {
		c.Secrets.AddFileName(f.file)
	}
	for i, p := range ps {
		ps[i].At.File, ps[i].Message = c.Secrets.Hide(p.At.File), c.Secrets.Hide(p.Message)
	}
	return ps.sorted()
}

// unwise warns of what lets others in. These are no errors, because earlier releases accepted them.
func (k *checker) unwise() {
	c := k.c
	if !loopback.Addr(c.Gossip.Bind) && c.Gossip.EncryptFile == "" {
		k.warn("gossip.bind", "= %q is beyond loopback without %s: %s; 'diarchy keygen' makes a key",
			c.Gossip.Bind, c.Spell("gossip.encrypt_file"), OpenGossipRisk)
	}
	hasSecrets := false
	for _, f := range c.secretFiles() {
		if _, set := c.Where[f.path]; set && f.file == "" {
			k.warn(f.path, "is set to nothing, which is the same as no file: if that is meant, leave it out")
		}
		info, err := os.Stat(f.file)
		if hasSecrets = hasSecrets || err == nil; err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o006 != 0 && runtime.GOOS != "windows" {
			k.warn(f.path, "= %q is open to every user of this machine (mode %s): run chmod o-rw on it", f.file, info.Mode().Perm())
		}
	}
	for _, p := range c.Plugins {
		if p.User == "" && os.Geteuid() == 0 && (hasSecrets || strings.HasPrefix(c.Backup.To, "s3://")) {
			k.ps.Warn(p.At, "plugin %q runs as root, like the node, so it can read the node's secrets: set its user", p.Label())
		}
	}
}

// OpenGossipRisk explains the risk of gossip that is not encrypted.
const OpenGossipRisk = "whoever reaches the port can list the nodes, join the pool, and report nodes as failed"

// tokenFile checks a file that should have at least one token.
func (k *checker) tokenFile(path, file, what string) {
	if file == "" {
		return
	}
	tokens, err := textfile.ReadSecrets(file)
	switch {
	case err != nil:
		k.refuse(path, "= %q: %s; expected %s", file, Reason(err), what)
	case len(tokens) == 0 && textfile.IsOneComment(file):
		k.warn(path, "= %q has only a comment, which is no token and lets nobody in; expected %s", file, what)
	case len(tokens) == 0:
		k.refuse(path, "= %q is empty, or has only comments; expected %s", file, what)
	case slices.ContainsFunc(tokens, func(t string) bool { return len(t) < textfile.SecretBytesMin }):
		k.warn(path, "= %q has a token of fewer than %d characters, which can be guessed; 'diarchy keygen' makes a good one", file, textfile.SecretBytesMin)
	case slices.ContainsFunc(tokens, func(t string) bool { return strings.ContainsFunc(t, unusual) }):
		k.warn(path, "= %q has a token with spaces, quotes or characters beyond ASCII: all of them count, because the whole line is the token", file)
	}
}

func unusual(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '\'' }
