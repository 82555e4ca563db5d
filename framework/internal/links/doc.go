// Package links finds out whether a node's links are too narrow for it to lead, and then gives its leaderships away.
//
// It works once for the node, however many groups that leads:
//
//  1. It watches the commits of some busy groups. While they are quick, it sends nothing.
//  2. After they have been slow for seconds, it probes the links to the other voters.
//  3. If one is slow, it has those voters probe the links between them, and then probes its own again.
//  4. It hands over each group in which another voter has far wider links to a quorum.
//  5. It reports the narrow links, and probes them until they are wide again.
//
// It only measures and acts: health.Links has the rules. A link that carries nothing is the engines' matter.
//
// Invariants:
//   - a probe that fails proves nothing, so its node is neither a reason to give way nor a successor;
//   - a node takes a hold over from another but never lengthens it, so every hold ends.
//
// Read monitor.go first. commits.go has step 1, probe.go the calls between nodes, and giveway.go step 4.
package links
