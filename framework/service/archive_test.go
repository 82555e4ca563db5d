package service

import "testing"

func TestATimeNeedsItsZoneInAnyUsualForm(t *testing.T) {
	for want, texts := range map[string][]string{
		"2027-01-05T14:31:00.5Z": {
			"2027-01-05T14:31:00.5Z", "2027-01-05 15:31:00.5+01:00", "2027-01-05T09:31:00.500-0500", "2027-01-05 14:31:00.5+00",
			"2027-01-05 15:31:00.5 +0100 CET m=+12.000000001", "2027-01-05 20:16:00,5 +0545 +0545",
		},
		"2027-01-05T14:31:00Z": {
			"2027-01-05 15:31:00 +0100", "2027-01-05 14:31:00 UTC", "2027-01-05 14:31:00 +0000 UTC", "Tue 2027-01-05 14:31:00 GMT",
			"2027-01-05T14:31Z", "2027-01-05 11:01 -03:30", "2027-01-05t14:31:00z",
		},
	} {
		for _, text := range texts {
			if u, err := ParseUntil(text); err != nil || u.String() != want {
				t.Errorf("%s: %s, %v", text, u, err)
			}
		}
	}
	for _, text := range []string{
		"2027-01-05 14:31:00", "2027-01-05", "2027-01-05 14:31:00 CET", "2027-01-05T14:31:00 01:00", "2027-01-05 14:31:00 UTC+1",
		"2027-02-30T14:31Z", "2027-01-05T14Z", "2300-01-05T14:31Z",
	} {
		if u, err := ParseUntil(text); err == nil {
			t.Errorf("%s: %s", text, u)
		}
	}
}
