package framework_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// image copies the directory of a node, which is stopped for that, and lets its groups go on.
func (r *rollRig) image(i int) (dir string) {
	r.expectWell() // the node has started all its replicas
	dir = r.t.TempDir() + "/image"
	r.restart(i, func() {
		if err := errors.Join(os.CopyFS(dir, os.DirFS(r.nodes[i].dir)), os.Chmod(dir, 0o700)); err != nil {
			r.t.Fatal(err)
		}
	})
	r.expectWell()
	r.propose(r.nodes[i], "notes", "after-image")
	time.Sleep(3 * time.Second) // the others hear of a mark, and store it
	return dir
}

// exchange gives a stopped node the content of another directory, which gets the node's.
func (r *rollRig) exchange(i int, dir string) {
	own := r.nodes[i].dir
	if err := errors.Join(os.Rename(own, own+".old"), os.Rename(dir, own), os.Rename(own+".old", dir)); err != nil {
		r.t.Fatal(err)
	}
}

// restart stops a node, and starts it again after some work on its directory.
func (r *rollRig) restart(i int, work func()) {
	r.stop(r.nodes[i].name)
	work()
	r.nodes[i] = r.start(r.nodes[i].name)
}

// problems leaves out the notes, except that of a new group whose replicas have not all started.
func (r *rollRig) problems(of *rigNode) []service.Problem {
	h, err := of.ClusterHealth(r.ctx(10 * time.Second))
	if err != nil {
		r.t.Fatal(err)
	}
	return slices.DeleteFunc(h.Problems, func(p service.Problem) bool { return p.Severity == service.Note && p.Name != health.Forming })
}

func (r *rollRig) expectWell() {
	r.t.Helper()
	r.eventually("all is well", func() bool { return len(r.problems(r.nodes[0])) == 0 })
}

// expectClosed waits until a node's replicas of some groups are closed as those of a copy, and status names the node.
func (r *rollRig) expectClosed(n *rigNode, groups ...string) {
	r.t.Helper()
	for _, group := range groups {
		eventually.NoError(r.t, "the replica of "+group+" is closed", func() error {
			if s, err := n.LocalStatus(group); !strings.Contains(s.Err, service.OldCopy) {
				return fmt.Errorf("it is %s (%q, %v), and the node has %+v", s.Role, s.Err, err, n.Self().Copy)
			}
			return nil
		})
	}
	problems := r.problems(n)
	if !slices.ContainsFunc(problems, func(p service.Problem) bool { return p.Name == "old-copy" && p.Node == n.name }) ||
		slices.ContainsFunc(problems, func(p service.Problem) bool { return strings.Contains(p.Command, "replace") }) {
		r.t.Errorf("the problems must name the copy, and no script may choose it: %+v", problems)
	}
}

func (r *rollRig) replaceInPlace(n *rigNode, group string) {
	r.t.Helper()
	if err := r.nodes[0].Replace(r.ctx(time.Minute), group, n.name, n.name, false); err != nil {
		r.t.Fatal(err)
	}
}

func TestAnImageMakesNoQuorum_extended(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		other := r.image(2)
		r.stop("n2")
		r.propose(r.nodes[0], "notes", "acknowledged")
		r.stop("n1")
		r.restart(2, func() {
			r.exchange(2, other)
			r.nodes[1] = r.start("n2")
		})
		time.Sleep(time.Minute)
		if a, err := r.nodes[1].Query(r.ctx(10*time.Second), "notes", service.ReadQuery{}); err == nil {
			t.Fatalf("n2 and the image answer %q", a.Value)
		}
		r.expectClosed(r.nodes[2], "notes", "system")

		r.restart(2, func() { r.exchange(2, other) })
		r.nodes[0] = r.start("n1")
		r.expectWell()
		if got := r.read(r.nodes[2], "notes"); got != "first after-image acknowledged" {
			t.Errorf("the group has %q", got)
		}
	})
}

func TestReplicasOfAnImageAreReplaced_extended(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		other := r.image(2)
		r.create(r.nodes[0], "later", 3) // the image would found it a second time
		r.propose(r.nodes[0], "later", "x")
		r.restart(2, func() { r.exchange(2, other) })
		r.expectClosed(r.nodes[2], "notes", "system", "later")
		_, err := r.nodes[0].CreateGroup(r.ctx(10*time.Second), service.GroupSpec{Name: "new", Machine: "builtin:notes", Replicas: 3})
		if !errors.Is(err, engine.ErrConflict) {
			t.Errorf("a new group on the copy: %v", err)
		}

		r.replaceInPlace(r.nodes[2], "notes")
		r.restart(2, func() {})
		r.expectClosed(r.nodes[2], "system", "later")
		r.create(r.nodes[0], "new", 3)
		r.replaceInPlace(r.nodes[2], "later")
		r.replaceInPlace(r.nodes[2], "system")
		r.expectWell()

		r.restart(2, func() { r.exchange(2, other) }) // the original has the votes of replicas that were replaced
		r.expectClosed(r.nodes[2], "notes", "system", "later", "new")
	})
}

func TestAnImageIsRecovered(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		r.create(r.nodes[0], "other", 3)
		image := r.image(0)
		r.restart(0, func() { r.exchange(0, image) })
		r.expectClosed(r.nodes[0], "notes")
		for _, n := range r.nodes {
			r.stop(n.name)
		}
		r.recoverFirst("notes", "system")
		r.propose(r.nodes[0], "notes", "recovered")
		if got := r.read(r.nodes[0], "notes"); got != "first recovered" {
			t.Errorf("the group has %q", got)
		}
		r.expectClosed(r.nodes[0], "other")
	})
}

func TestAllNodesReturnToTheirImages_extended(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		images := []string{r.image(0), r.image(1), r.image(2)}
		if _, err := AcceptDataDir(nil, r.nodes[0].dir); !errors.Is(err, engine.ErrConflict) {
			t.Errorf("a running node is accepted: %v", err)
		}
		for _, n := range r.nodes {
			r.stop(n.name)
		}
		for i, image := range images {
			r.exchange(i, image)
			r.nodes[i] = r.start(r.nodes[i].name)
		}
		for i, n := range r.nodes[:2] { // the third has seen later states of both
			r.expectClosed(n, "notes", "system")
			r.restart(i, func() {
				if name, err := AcceptDataDir(nil, n.dir); err != nil || name != n.name {
					t.Fatal(name, err)
				}
			})
			r.propose(r.nodes[i], "notes", "accepted")
			r.eventually("system has a leader", func() bool { // or the two older images could elect one without the third
				s, _ := r.nodes[i].GroupStatus(r.ctx(5*time.Second), "system")
				return s.Health.Serves
			})
		}
		r.expectWell()
		if got := r.read(r.nodes[0], "notes"); got != "first after-image after-image accepted accepted" {
			t.Errorf("the group has %q", got)
		}
	})
}

// The drill has images of n1 and n2. Its n1 then meets the real n2 and n3.
func TestAnAcceptedNodeOfADrillClosesNothing(t *testing.T) {
	withRollRig(t, func(t *testing.T, r *rollRig) {
		images, drill := []string{r.image(0), r.image(1)}, newRig(t, r.driver)
		var clone *rigNode
		for i, image := range images {
			_, err := AcceptDataDir(nil, image)
			r.must(err)
			clone, err = drill.tryStart(r.nodes[i].name, image)
			r.must(err)
		}
		drill.eventually("the drill serves", func() bool {
			_, err := clone.Query(drill.ctx(time.Second), "notes", service.ReadQuery{})
			return err == nil
		})
		drill.propose(clone, "notes", "drill")
		drill.stop("n1")
		drill.stop("n2")

		r.restart(0, func() { r.exchange(0, images[0]) })
		r.eventually("n2 reports the meeting", func() bool { return r.nodes[1].Self().Copy != nil })
		r.restart(0, func() { r.exchange(0, images[0]) })
		r.propose(r.nodes[0], "notes", "real")
		for _, n := range r.nodes {
			if c, got := n.Self().Copy, r.read(n, "notes"); c != nil && c.Refused || got != "first after-image after-image real" {
				t.Errorf(mark.Unsafe+"%s has %+v, and reads %q", n.name, c, got)
			}
		}
	})
}
