package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestUpgradeStatusFromANodeOnTheEarlierRelease(t *testing.T) {
	var out strings.Builder
	cmd := &cobra.Command{}
	cmd.SetOut(&out)
	err := printReleases(cmd, &pb.ReleaseStatusResponse{Level: 7, Newest: 7, Nodes: []*pb.NodeRelease{{Level: 8}, {Level: 7}}})
	if err != nil || !strings.Contains(out.String(), "level 7 of 8") {
		t.Errorf("%s%v", &out, err)
	}
}
