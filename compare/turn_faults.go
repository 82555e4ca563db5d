package compare

import "context"

// faults injects the faults one after the other into the given cluster. In the results, the
// given suffix is appended to each name.
func (r *run) faults(ctx context.Context, s *stage, trials []trial, suffix string) error {
	for _, t := range trials {
		if ctx.Err() != nil {
			return nil
		}
		name := t.name() + suffix
		r.doing("%s: %s", s.engine, name)
		round, err := s.try(ctx, t)
		if err != nil || ctx.Err() != nil {
			return err
		}
		f := r.faultOf(s.engine, name)
		f.Rounds = append(f.Rounds, round)
		r.found("%s: %s: %s", s.engine, name, round.brief())
		r.advance(r.Work.trialTakes(t))
	}
	return nil
}

// faultOf returns an engine's result for a fault. If there is none yet, it adds an empty one.
func (r *run) faultOf(engine, name string) *Fault {
	for i := range r.result.Faults {
		if f := &r.result.Faults[i]; f.Engine == engine && f.Name == name {
			return f
		}
	}
	r.result.Faults = append(r.result.Faults, Fault{Engine: engine, Name: name})
	return &r.result.Faults[len(r.result.Faults)-1]
}
