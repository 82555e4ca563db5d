package diarchy

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

func TestOverQuotaIsARefusal(t *testing.T) {
	text := fsm.Entry{Quota: 1}.CheckQuota(0, 2).Error()
	err := refused(text)
	if !errors.Is(err, fsm.ErrOverQuota) || !errors.Is(err, ErrRefused) || engine.HappenedOf(err) != engine.Yes || err.Error() != text {
		t.Errorf("got %#v", err)
	}
	if errors.Is(refused("no such account"), fsm.ErrOverQuota) {
		t.Error("every refusal is over the quota")
	}
}
