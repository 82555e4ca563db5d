package slot

import "testing"

func TestOneHolderAtATime(t *testing.T) {
	s, over := New(), make(chan struct{})
	close(over)
	first := s.TryTake("a backup")
	if s.TryTake("other") != nil || s.Take("other", over, nil) != nil || s.Take("other", nil, over) != nil {
		t.Fatal("the slot was taken twice")
	}
	if h := s.Holder(); !s.IsTaken() || h.For != "a backup" || h.Since.IsZero() {
		t.Errorf("the holder is %+v", h)
	}
	go first.Release()
	second := s.Take("a snapshot", nil, nil)
	if s.Holder() != second {
		t.Errorf("the holder is %+v", s.Holder())
	}
	go second.Release()
	s.Close()
	if s.Holder() != nil || s.TryTake("other") != nil {
		t.Error("a closed slot has a holder")
	}
}

func TestSecondReleaseDoesNotFreeAnothersHold(t *testing.T) {
	s := New()
	first := s.TryTake("first")
	first.Release()
	second := s.TryTake("second")
	defer func() {
		if recover() == nil || !s.IsTaken() || s.Holder() != second {
			t.Error("it went unnoticed")
		}
	}()
	first.Release()
}
