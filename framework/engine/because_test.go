package engine

import "testing"

func TestNothingWasChangedIsSaidOnce(t *testing.T) {
	inner := ErrInvalid.Because("it is corrupt; nothing was changed")
	if got := ErrInvalid.Because("n2 refuses: %s; nothing was changed", inner).Error(); got != "n2 refuses: "+inner.Error() {
		t.Error(got)
	}
}
