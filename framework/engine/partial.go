package engine

// HasFixedMembers reports whether FixedMembers is declared or implied.
func (f Features) HasFixedMembers() bool { return f.FixedMembers || f.NoTransfer }

var (
	errFixedMembers = ErrUnsupported.Because("the group's engine cannot change its members: see 'diarchy group engine --help'")
	errNoTransfer   = ErrUnsupported.Because("the group's engine cannot transfer leadership: restart the leader's node to force an election")
)

// CheckChange returns ErrUnsupported if Engine.Change must not be called.
func (f Features) CheckChange() error {
	if f.HasFixedMembers() {
		return errFixedMembers
	}
	return nil
}

// CheckTransfer returns ErrUnsupported if Engine.Transfer must not be called.
func (f Features) CheckTransfer() error {
	if f.NoTransfer {
		return errNoTransfer
	}
	return nil
}
