package health

import "github.com/diarchy/diarchy/framework/service"

const seeCopies = ` (see "A copy of a node" in docs/troubleshooting.md)`

// copyProblems advises no command: each way out gives up the other directory with this node's id, or commands.
func copyProblems(node string, info *service.NodeInfo) (found []service.Problem) {
	c := info.Copy
	if c == nil {
		return nil
	}
	add := func(name, text string) {
		found = append(found, service.Problem{
			Name: name, Severity: service.Warning, Node: node, Text: "node " + node + " " + text + seeCopies, Command: "diarchy node accept --help",
		})
	}
	replace := groupCommand("replace", "GROUP", node, node)
	switch {
	case c.Refused:
		add("old-copy", "runs on "+service.OldCopy+", such as an image that was put back: "+c.Proof+". Its replicas stay closed. "+
			"If the original still exists, stop this one and start that. Otherwise '"+replace+"' gives each replica the others' data")
	case c.Proof != "":
		add("old-copy", "still has replicas from "+service.OldCopy+", which stay closed: '"+replace+"' gives each the others' data")
	}
	for _, text := range c.Conflicts {
		add("copy-met", text)
	}
	if c.Unsaved != "" && len(info.Short) == 0 { // a full disk has its own problem
		add("copy-unguarded", "cannot store the marks by which a copy of it is noticed: "+c.Unsaved)
		found[len(found)-1].Command = "diarchy members"
	}
	return found
}
