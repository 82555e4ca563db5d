package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"strings"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/plugins"
)

// deployConfig lets the node run deployed programs as its block "deploy" says. The file of signers is read at each use.
func (a *Agent) deployConfig() framework.DeployConfig {
	c := a.c.Deploy
	if c.SignersFile == "" {
		return framework.DeployConfig{}
	}
	confiner := &confiner{c: a.c}
	return framework.DeployConfig{
		Signers: func() (programs.Signers, error) { return programs.ReadSigners(c.SignersFile) },
		Start: func(ctx context.Context, group string, b programs.Bundle) (fsm.Machine, error) {
			file, _, err := b.FileFor(programs.ThisSystem)
			if err != nil {
				return nil, err
			}
			s := specOf(c.Process)
			s.Name, s.Path, s.SHA256 = strings.TrimPrefix(b.Machine(), service.DeployedPrefix), b.Name, file.SHA256
			if path, setting := interpreterOf(c, b.Language); path != "" {
				if _, err := exec.LookPath(path); err != nil {
					return nil, fmt.Errorf("this node lacks the interpreter %s: install it, or set %s", path, setting)
				}
				s.Interpreter = programs.Command(b.Language, path)
			}
			if s.Confinement, err = confiner.confinementOf(ctx, s, b.Language); err != nil {
				return nil, err
			}
			m, err := a.host.Start(ctx, s, group, func(w io.Writer) error { return b.Extract(w, programs.ThisSystem) })
			if s.Confinement != nil {
				err = explainDenial(err)
			}
			return m, err
		},
	}
}

func interpreterOf(c config.Deploy, language string) (path, setting string) {
	switch language {
	case programs.Python:
		return cmp.Or(c.Python, programs.UsualPython), "deploy.python"
	case programs.TypeScript:
		return cmp.Or(c.Node, programs.UsualNode), "deploy.node"
	}
	return "", ""
}

// checkSigners only warns, because the programs of a node run without the file.
func checkSigners(c *config.Config) (string, error) {
	if c.Deploy.SignersFile == "" {
		return "", nil
	}
	signers, err := programs.ReadSigners(c.Deploy.SignersFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = config.Warning(fmt.Sprintf("%s does not exist: the node takes no new programs until it does", c.Deploy.SignersFile))
	case err != nil:
		err = config.Warning(fmt.Sprintf("%s: the node takes no new programs until it can read the file", err))
	case signers.Ignored() != nil:
		err = config.Warning(fmt.Sprintf("%s has an ignored %s", c.Deploy.SignersFile, signers.Ignored()))
	}
	return "deploy.signers_file", err
}

func checkDeployedProcess(c *config.Config) (string, error) {
	if c.Deploy.SignersFile == "" {
		return "", nil
	}
	o, s := pluginOptions(c, nil), specOf(c.Deploy.Process)
	s.Name, s.Path, s.AllowUnpinned = "deployed", "deployed", true
	o.Specs = []plugins.Spec{s}
	if err, ok := errors.AsType[*plugins.Error](plugins.Check(o)); ok {
		return "deploy", err.Err
	}
	if err := plugins.Check(o); err != nil { // of the run directory, without which the node's other groups work
		return "deploy", config.Warning(fmt.Sprintf("no deployed program can start: %s", err))
	}
	return "", nil
}
