// Package clientport gives an embedded node the port that an agent has for clients. The commands of 'diarchy', the live
// page, and the clients in all languages then work with it:
//
//	diarchy.Config{…, Parts: []diarchy.Part{clientport.New(clientport.Config{Bind: "10.0.0.1:7960", TokenFile: "admin.token"})}}
//
// The port uses the node's certificate, and serves /metrics if diarchy.Config.Metrics is nil or a prometheus.Gatherer.
// It refuses to stop the node, and has no plugins. See docs/developing/embedding.md.
package clientport

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/port"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// Config has the settings of an agent's block "client".
type Config struct {
	// Bind is the "host:port" to listen on, with a fixed port. The default is 127.0.0.1:7960. Beyond loopback the node
	// needs TLS and TokenFile, unless it is Insecure.
	Bind string
	// Advertise is the "host:port" at which clients reach the port, if that differs from Bind.
	Advertise string
	// TokenFile has the administrator's tokens and ReadonlyTokenFile those that change nothing, one a line.
	// 'diarchy keygen' creates a token. The files are reloaded when they change. Without TokenFile everyone who reaches
	// the port is an administrator.
	TokenFile, ReadonlyTokenFile string
}

// New returns the part for [diarchy.Config.Parts]. [diarchy.Open] checks c.
func New(c Config) diarchy.Part {
	return assembly.NewAddon("clientport", c.configure, port.Check, func() assembly.Part {
		return &port.Port{Adjust: func(s *server.Config) { s.TermText = termText }}
	})
}

func (c Config) configure(to *config.Config) {
	to.Client = config.Client{
		Listener:  config.Listener{Bind: cmp.Or(c.Bind, config.DefaultClient), Advertise: c.Advertise},
		TokenFile: c.TokenFile, ReadonlyTokenFile: c.ReadonlyTokenFile,
	}
	to.Secrets.Add(c.Bind + "\n" + c.Advertise)
	maps.Copy(to.Fields, fields)
}

var fields = map[string]string{
	"client.bind":                "clientport.Config.Bind",
	"client.advertise":           "clientport.Config.Advertise",
	"client.token_file":          "clientport.Config.TokenFile",
	"client.readonly_token_file": "clientport.Config.ReadonlyTokenFile",
}

func termText(engineName string, t engine.Term) string {
	if engineName == "vsr" {
		return vsrengine.TermText(t)
	}
	return fmt.Sprintf("term %d", t)
}
