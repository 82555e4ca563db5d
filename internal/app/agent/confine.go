package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/singleflight"

	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/plugins"
)

// confines decides whether deployed builds are confined. "support" is the result of plugins.CheckConfinement. With an error they must not run.
func confines(c *config.Config, support error) (bool, error) {
	switch user := c.Deploy.Process.User; {
	case c.Deploy.Unconfined:
		return false, nil
	case !errors.Is(support, plugins.ErrCannotConfine): // if it is temporary, the start fails and is repeated
		return true, nil
	case user != "" && user != "root", !c.HasSecrets():
		return false, nil
	}
	return false, fmt.Errorf("a deployed build could read this node's secrets, because %w; set deploy.user, or accept that with deploy.unconfined = true", support)
}

// A confiner makes the confinements of one node's deployed builds. It is safe for concurrent use.
type confiner struct {
	c *config.Config
	// asking lets builds that start together, as all do after a restart, share one process of Python.
	asking singleflight.Group
}

// confinementOf returns the confinement for a build's Spec, or nil for none.
func (f *confiner) confinementOf(ctx context.Context, s plugins.Spec, language string) (*plugins.Confinement, error) {
	c := f.c
	if is, err := confines(c, plugins.CheckConfinement()); !is {
		return nil, err
	}
	confinement := &plugins.Confinement{Read: c.Deploy.ReadPaths, Hide: c.PrivatePaths()}
	if language == programs.Python { // at each start, because packages may be installed while the node runs
		paths, err := f.pythonPaths(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("deploy.python: %w", err)
		}
		confinement.Read = slices.Concat(paths, confinement.Read)
	}
	return confinement, nil
}

func (f *confiner) pythonPaths(ctx context.Context, s plugins.Spec) ([]string, error) {
	select {
	case r := <-f.asking.DoChan("", func() (any, error) { return plugins.PythonPaths(context.WithoutCancel(ctx), s) }):
		return r.Val.([]string), r.Err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// explainDenial adds the next step to the error of a confined build's start.
func explainDenial(err error) error {
	if !strings.Contains(strings.ToLower(fmt.Sprint(err)), "permission denied") {
		return err
	}
	return fmt.Errorf("%w; deployed builds are confined, and deploy.read_paths lets them read further files", err)
}

func checkConfinement(c *config.Config) (string, error) {
	if c.Deploy.SignersFile == "" || c.Deploy.Unconfined {
		return "", nil
	}
	return "deploy.signers_file", judgeConfinement(c, plugins.CheckConfinement())
}

// judgeConfinement stops only a node that has builds, whose replicas would not run. Any other still serves its groups.
func judgeConfinement(c *config.Config, support error) error {
	is, err := confines(c, support)
	stored, _ := os.ReadDir(filepath.Join(c.DataDir, "programs")) // none, unless the node has got one
	switch {
	case err != nil && len(stored) > 0:
		return err
	case err != nil:
		return config.Warning(fmt.Sprintf("the node refuses all builds: %s", err))
	case is:
		return nil
	case c.Deploy.Process.User != "":
		return config.Warning(fmt.Sprintf("deployed builds can read and change each other's state, because %s", support))
	}
	return config.Warning(fmt.Sprintf("deployed builds can read and change the data of all groups, because %s", support))
}
