package ledger

import "context"

// Checks says which checks of the states a machine takes part in.
type Checks struct{ Hashes, File bool }

// Rot is a fault of one machine that no answer shows. The machine that follows it is sound.
type Rot string

// The kinds of rot.
const (
	RotInState Rot = "state" // its snapshots have other bytes
	RotInFile  Rot = "file"  // its file fails its check
)

// RotFinding is what the check of a rotten file finds.
const RotFinding = "the simulator has let it rot"

// Serving returns the machine that a group's replica on a node has last been given, or nil.
func (l *Ledger) Serving(node, group string) *Machine {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.installedOn(node, group).serving
}

// LetRot gives the machine a fault.
func (m *Machine) LetRot(rot Rot) {
	m.l.mu.Lock()
	defer m.l.mu.Unlock()
	m.rot = rot
}

func (m *Machine) hasRot(rot Rot) bool {
	m.l.mu.Lock()
	defer m.l.mu.Unlock()
	return m.rot == rot
}

func (m *Machine) checkFile(context.Context) ([]string, error) {
	if m.hasRot(RotInFile) {
		return []string{RotFinding}, nil
	}
	return nil, nil
}
