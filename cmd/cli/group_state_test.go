//go:build unix

package cli

import (
	"os/exec"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

func noteOn(c *pb.StateCut) string {
	var notes strings.Builder
	explainState(&notes, "g", &pb.ReadStateResponse{Cuts: []*pb.StateCut{c}})
	return display.Text(strings.Split(notes.String(), "\n")[1])
}

func TestANoteSaysWhichPartWasPrinted(t *testing.T) {
	for want, c := range map[string]*pb.StateCut{
		"# cut: 2 of 9 at the top; more: diarchy group state g --from 2": {Shown: 2, Size: 9},
		"# cut: 2 of 9 at /a, after the first 7":                         {Path: "/a", From: 7, Shown: 2, Size: 9},
		"# cut: 0 of 9 at /a, after the first 9":                         {Path: "/a", From: 99, Size: 9},
	} {
		if got := noteOn(c); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestTheCommandForMoreWorksInAShell(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip(err)
	}
	for _, path := range []string{"/", "/it's $x", "/{a,b}", "/é", "/a\tb", "/\x1b1\n\u202e'\\n"} {
		_, command, _ := strings.Cut(noteOn(&pb.StateCut{Path: path, Shown: 1, Size: 2}), "; more: ")
		got, err := exec.CommandContext(t.Context(), "bash", "-c", `diarchy() { printf %s "$4"; }; `+command).Output()
		if string(got) != path || err != nil {
			t.Errorf("%s asks for %q, not %q: %v", command, got, path, err)
		}
	}
}
