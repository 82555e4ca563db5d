package server

import (
	"bufio"
	"encoding/json"
	"os"
	"time"
)

// auditKeepDays is how long a record stays in the audit log at least.
const auditKeepDays = 90

// account is whom a record's bytes are charged to. A caller's refused attempts have an account of their
// own, so that they cannot use up the room for what it has done.
type account struct {
	who     string
	refused bool
}

// auditSpace decides which records the audit log takes. The files rotate by size. So a record stays for
// auditKeepDays if all records of any such period fit into the files that a rotation keeps. No account
// may take all of that room: each can grow only in proportion to what is still free.
type auditSpace struct {
	room  int64 // for the records of one period
	days  map[int64]map[account]int64
	used  map[account]int64 // the sums over "days"
	total int64
}

func newAuditSpace(room int64) *auditSpace {
	return &auditSpace{room: room, days: map[int64]map[account]int64{}, used: map[account]int64{}}
}

// refusedShare: an account of refused attempts may have this fraction of the free room. Another account
// may have as much as is free, which is half of the room if it is alone.
const refusedShare = 16

func dayOf(t time.Time) int64 { return t.Unix() / (24 * 60 * 60) }

// take charges a record of n bytes to its account, and returns false if it does not fit.
func (s *auditSpace) take(r *auditRecord, n int64) bool {
	s.expire(r.Time)
	most := s.room - s.total - n
	if r.Refused {
		most /= refusedShare
	}
	if s.used[r.account()]+n > most {
		return false
	}
	s.charge(r, n)
	return true
}

func (s *auditSpace) charge(r *auditRecord, n int64) {
	day := dayOf(r.Time)
	if s.days[day] == nil {
		s.days[day] = map[account]int64{}
	}
	s.days[day][r.account()] += n
	s.used[r.account()] += n
	s.total += n
}

func (s *auditSpace) expire(now time.Time) {
	for day, accounts := range s.days {
		if day >= dayOf(now)-auditKeepDays {
			continue
		}
		for a, n := range accounts {
			s.total -= n
			if s.used[a] -= n; s.used[a] == 0 {
				delete(s.used, a)
			}
		}
		delete(s.days, day)
	}
}

// load charges the records of a file, so that a restart gives nobody a new share. What cannot be read
// is charged to nobody.
func (s *auditSpace) load(file string) {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // reading a pipe would never end
		return
	}
	f, err := os.Open(file)
	if err != nil {
		return
	}
	defer f.Close()
	for lines := bufio.NewReader(f); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		var r auditRecord
		if json.Unmarshal(line, &r) == nil {
			s.charge(&r, int64(len(line)))
		}
	}
}
