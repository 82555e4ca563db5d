package config

import (
	"os"
	"path/filepath"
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

// emptySecrets refuses what an unset variable leaves of a setting, because that would turn a protection off.
func (k *checker) emptySecrets() {
	c := k.c
	const advice = "is empty: give it a value, or leave it out to run without it"
	for _, f := range append(c.secretFiles(), []struct{ path, file string }{{"tls.ca_file", c.TLS.CAFile}, {"tls.cert_file", c.TLS.CertFile}}...) {
		if _, set := c.Where[f.path]; set && f.file == "" {
			k.refuse(f.path, advice)
		}
	}
	if isVariableOrFlag := k.at("backup.recipients").Name != ""; isVariableOrFlag && len(c.Backup.Recipients) == 0 {
		k.refuse("backup.recipients", advice)
	}
}

// publicSecrets refuses a secret that every user can read or replace. A mode alone does not prove that: the directory may
// be private, and Kubernetes and Compose mount a container's secrets read-only, with modes that nobody inside can change.
func (k *checker) publicSecrets() {
	for _, f := range k.c.secretFiles() {
		info, err := os.Stat(f.file)
		if err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o006 == 0 || runtime.GOOS == "windows" {
			continue
		}
		const problem = "= %q is open to every user of this machine (mode %s)"
		switch mode := info.Mode().Perm(); {
		case isMountedReadOnly(f.file):
			k.warn(f.path, problem+", on a read-only mount: if other users run here, give it another mode where it is mounted from", f.file, mode)
		case !isInPublicDirectory(f.file):
			k.warn(f.path, problem+" who can enter its directory: run chmod o-rw on it", f.file, mode)
		default:
			k.refuse(f.path, problem+": run chmod o-rw on it, and replace the secret if others may have read it", f.file, mode)
		}
	}
}

// isInPublicDirectory reports whether every user may enter all directories on the way to a file.
func isInPublicDirectory(file string) bool {
	path, err := filepath.Abs(file)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	for err == nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o001 == 0 {
			return false
		}
	}
	return true
}

// NeedsGossipKey reports whether the node must not gossip without a key.
func (c *Config) NeedsGossipKey() bool { return !c.Insecure && !loopback.Addr(c.Gossip.Bind) }

// openGossip checks gossip beyond loopback that has no key.
func (k *checker) openGossip() {
	c := k.c
	if loopback.Addr(c.Gossip.Bind) || c.Gossip.EncryptFile != "" || k.refused["gossip.bind"] || k.refused["gossip.encrypt_file"] {
		return
	}
	const problem = "= %q is beyond loopback without %s: " + OpenGossipRisk
	if !c.NeedsGossipKey() {
		k.warn("gossip.bind", problem+"; 'diarchy keygen' makes a key", c.Gossip.Bind, c.Spell("gossip.encrypt_file"))
		return
	}
	k.refuse("gossip.bind", problem+". Make a key with 'diarchy keygen', or set %s. In a running cluster, add the line \"plain\" "+
		"to the file until every node has the key", c.Gossip.Bind, c.Spell("gossip.encrypt_file"), k.words().insecure)
}

// unwise warns of plugins that can read the node's secrets.
func (k *checker) unwise() {
	c := k.c
	hasSecrets := false
	for _, f := range c.secretFiles() {
		_, err := os.Stat(f.file)
		hasSecrets = hasSecrets || err == nil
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
