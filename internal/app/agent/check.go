package agent

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/tracing"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/base/files/textfile"
	"github.com/diarchy/diarchy/internal/base/system/loopback"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/server"
)

// checks returns the checks of settings. They call the functions that the agent itself uses at
// start, so 'validate' and 'agent' cannot disagree. Each check returns the name of an invalid
// setting, and the error.
func (p Program) checks() []func(*config.Config) (string, error) {
	return []func(*config.Config) (string, error){
		func(c *config.Config) (string, error) {
			if c.DataDir == "" {
				return "", nil
			}
			return "data_dir", framework.CheckDataDir(c.DataDir, c.Name)
		},
		func(c *config.Config) (string, error) { return "data_dir", plugins.Check(pluginOptions(c, nil)) },
		func(c *config.Config) (string, error) { return "gossip.label", discovery.CheckLabel(c.Gossip.Label) },
		func(c *config.Config) (string, error) {
			return "gossip.bootstrap_expect", discovery.CheckExpect(c.Gossip.BootstrapExpect)
		},
		func(c *config.Config) (string, error) {
			return "client.advertise", discovery.CheckClientAddr(c.Client.Advertise)
		},
		func(*config.Config) (string, error) { return "traces", tracing.Check() },
		checkAnnounced, checkGossipKeys, checkCertificates, checkTokens, p.checkTiming, checkBackup, checkSigners, checkDeployedProcess,
	}
}

// checkAnnounced checks the addresses that gossip reads, which is stricter than the operating system.
func checkAnnounced(c *config.Config) (string, error) {
	for _, a := range [][2]string{{"gossip.bind", c.Gossip.Bind}, {"gossip.advertise", c.Gossip.Advertise}, {"peer.advertise", c.Peer.Advertise}} {
		if _, err := config.CheckAddress(a[1]); err != nil {
			continue // already reported
		}
		if _, err := discovery.ParseSource(a[1]); err != nil && !strings.HasPrefix(a[1], ":") {
			return a[0], err
		}
	}
	if strings.Contains(c.Gossip.Advertise, "%") {
		return "gossip.advertise", fmt.Errorf("%q: expected an address without a zone after %%", c.Gossip.Advertise)
	}
	return "", nil
}

func checkGossipKeys(c *config.Config) (string, error) {
	keys, err := discovery.LoadKeys("", c.Gossip.EncryptFile)
	if slices.ContainsFunc(keys, func(key []byte) bool { return len(key) == 0 }) && !loopback.Addr(c.Gossip.Bind) {
		return "gossip.encrypt_file", config.Warning(fmt.Sprintf("it has the line %q, so %s; remove the line when every node has a key", discovery.Plain, config.OpenGossipRisk))
	}
	if err != nil {
		err = errors.New(strings.TrimLeft(strings.TrimPrefix(err.Error(), "encrypt_file"), ": "))
	}
	return "gossip.encrypt_file", err
}

func checkCertificates(c *config.Config) (string, error) {
	if c.TLS.CAFile == "" || c.TLS.CertFile == "" || c.TLS.KeyFile == "" {
		return "", nil // not configured, or already reported
	}
	source, err := certificatesOf(c, nil)
	if err == nil {
		if v := source.Validity(); v.Warning(time.Now()) != "" {
			err = config.Warning(v.Warning(time.Now()))
		}
	}
	if file, ok := errors.AsType[*certs.FileError](err); ok {
		return "tls." + file.Setting, err
	}
	return "tls.cert_file", err
}

func checkTokens(c *config.Config) (string, error) {
	for _, file := range []string{c.Client.TokenFile, c.Client.ReadonlyTokenFile} {
		if _, err := tokensOf(file); err != nil {
			return "", nil // already reported under its own setting
		}
	}
	_, _, err := tokensIn(c.Client)
	return "client.readonly_token_file", err
}

// checkTiming checks the timeouts by raft's rules, because any node may host a replica
// of the system group, which runs on raft.
func (p Program) checkTiming(c *config.Config) (string, error) {
	options := map[string]string{}
	for name, d := range map[string]time.Duration{"heartbeat": c.Timing.Heartbeat, "election": c.Timing.Election} {
		if d > 0 {
			options[name] = d.String()
		}
	}
	return "timing.heartbeat", p.Engines["raft"].Check("disk", options)
}

func (p Program) checkGroup(c *config.Config, g config.Group) error {
	spec := groupSpecOf(g)
	if err := spec.Validate(); err != nil {
		return err
	}
	return spec.CheckEngine(p.Engines[g.Engine], c.Timing.Heartbeat, c.Timing.Election)
}

func certificatesOf(c *config.Config, log *slog.Logger) (*certs.Source, error) {
	return certs.LoadNode(certs.Files{CA: c.TLS.CAFile, Cert: c.TLS.CertFile, Key: c.TLS.KeyFile}, c.Name, log)
}

func pluginOptions(c *config.Config, log *slog.Logger) plugins.Options {
	return plugins.Options{RunDir: filepath.Join(c.DataDir, "run"), Specs: specsOf(c.Plugins), Logger: log}
}

// tokensIn returns the tokens for a node's start. For a file with only a comment it makes a token
// that nobody knows, so the port stays closed until the file has one.
func tokensIn(c config.Client) (admin, reader string, err error) {
	return readTokens(c, func(file string) (string, error) {
		if textfile.IsOneComment(file) {
			return rand.Text(), nil
		}
		return tokensOf(file)
	})
}

// readTokens reads the tokens from the two token files, which have one token per line. It
// returns "" for a file that is not configured.
func readTokens(c config.Client, read func(file string) (string, error)) (admin, reader string, err error) {
	if admin, err = read(c.TokenFile); err != nil {
		return "", "", err
	}
	if reader, err = read(c.ReadonlyTokenFile); err != nil {
		return "", "", err
	}
	return admin, reader, server.CheckTokens(admin, reader)
}

func tokensOf(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	tokens, err := textfile.ReadSecrets(file)
	if err == nil && len(tokens) == 0 {
		err = fmt.Errorf("%s contains no token", file)
	}
	return strings.Join(tokens, "\n"), err
}
