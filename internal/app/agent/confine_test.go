//go:build unix

package agent

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/plugins"
)

func TestWhenBuildsAreConfined(t *testing.T) {
	const token, s3 = `client { token_file = "token" }`, `backup { to = "s3://bucket" }`
	lacking, temporary := plugins.ErrCannotConfine, errors.New("too many open files")
	for _, c := range []struct {
		node, deploy string
		support      error
		want         string
	}{
		{"", "", nil, "confined"},
		{token, `user = "machines"`, nil, "confined"},
		{token, "unconfined = true", nil, "free"},
		{"", "", temporary, "confined"},
		{"", "", lacking, "free"},
		{token, "", lacking, "refused"},
		{s3, "", lacking, "refused"},
		{`tls { ca_key_file = "key" }`, "", lacking, "refused"},
		{token, `user = "root"`, lacking, "refused"},
		{token, `user = "machines"`, lacking, "free"},
		{token, "unconfined = true", lacking, "free"},
	} {
		conf, _ := configtext.Parse("node.hcl", fmt.Appendf(nil, "%s\ndeploy {\n%s\n}", c.node, c.deploy))
		is, err := confines(conf, c.support)
		got := map[bool]string{true: "confined", false: "free"}[is]
		if err != nil {
			got = "refused"
		}
		if got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

func TestOnlyANodeWithBuildsStopsWithoutLandlock(t *testing.T) {
	conf := config.New()
	conf.DataDir, conf.Client.TokenFile = t.TempDir(), "token"
	if err := judgeConfinement(conf, nil); err != nil {
		t.Errorf("with Landlock: %v", err)
	}
	for _, wantWarning := range []bool{true, false} {
		err := judgeConfinement(conf, plugins.ErrCannotConfine)
		if _, isWarning := errors.AsType[config.Warning](err); isWarning != wantWarning || !strings.Contains(fmt.Sprint(err), "deploy.unconfined = true") {
			t.Errorf("%v; expected a warning: %t", err, wantWarning)
		}
		if err := os.MkdirAll(conf.DataDir+"/programs/build", 0o700); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWhatIsHiddenFromBuilds(t *testing.T) {
	conf, _ := configtext.Parse("/conf/node.hcl", []byte(`
		data_dir = "/usr/local/lib/data"
		client { token_file = "/usr/share/token" }
		backup { to = "/backups" }
		deploy { read_paths = ["/opt"] }`))
	if err := plugins.CheckConfinement(); err != nil {
		t.Skip(err)
	}
	got, err := (&confiner{c: conf}).confinementOf(t.Context(), plugins.Spec{}, "native")
	if err != nil || !slices.Equal(got.Read, []string{"/opt"}) || !slices.Equal(got.Hide, []string{"/backups", "/conf/node.hcl", "/usr/local/lib/data", "/usr/share/token"}) {
		t.Errorf("%+v, %v", got, err)
	}
}
