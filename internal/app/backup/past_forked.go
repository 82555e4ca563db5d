package backup

import (
	"context"
	"reflect"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// When a cluster's archive forks, the catalogue's nearly always does too, and its lines may have different groups.

func (p *past) has(group engine.GroupIdentity) bool {
	return slices.ContainsFunc(p.groups, func(g service.GroupInfo) bool { return g.ID == group.ID })
}

// wantedLines returns those of the groups that have had a name.
func (m Moment) wantedLines(ctx context.Context, name string) ([]archive.Line, error) {
	if len(m.Wanted) == 0 {
		return nil, nil
	}
	lines, err := m.Lines(ctx)
	return slices.DeleteFunc(lines, func(l archive.Line) bool { return l.Name != name || !slices.Contains(m.Wanted, l.Tag()) }), err
}

// catalogues returns the catalogue at the moment in each of its lines that can be played. They only serve to spare the
// user an error, so one that fails is left out.
func (m Moment) catalogues(ctx context.Context) (all []*past) {
	lines, _ := m.Lines(ctx)
	system := catalogue.SystemGroupID(m.Cluster)
	lines = slices.DeleteFunc(lines, func(l archive.Line) bool { return l.ID != system })
	others := slices.DeleteFunc(slices.Clone(m.Wanted), func(tag string) bool {
		return slices.ContainsFunc(lines, func(l archive.Line) bool { return l.Tag() == tag })
	})
	for _, l := range lines {
		m.Wanted = append(slices.Clip(others), l.Tag())
		if p, err := m.playCatalogue(ctx, service.Until{Time: m.Until.Time}); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// impliedCatalogue is for a restore that names a line for each of its groups, and none for the catalogue. It gets the
// usual catalogue, or nil if that is ambiguous. Unless that has those groups, it returns one that has, if all which have
// them agree on their settings. Otherwise it returns nil.
func (m Moment) impliedCatalogue(ctx context.Context, usual *past, names []string) *past {
	if system, err := m.wantedLines(ctx, service.SystemGroup); err != nil || len(system) > 0 || len(names) == 0 {
		return nil
	}
	var wanted []archive.Line
	for _, name := range names {
		lines, err := m.wantedLines(ctx, name)
		if err != nil || len(lines) == 0 {
			return nil
		}
		wanted = append(wanted, lines...)
	}
	lacksOne := func(p *past) bool {
		return slices.ContainsFunc(wanted, func(l archive.Line) bool { return !p.has(l.GroupIdentity) })
	}
	if usual != nil && !lacksOne(usual) {
		return nil
	}
	fitting := slices.DeleteFunc(m.catalogues(ctx), lacksOne)
	differs := func(p *past) bool { return !reflect.DeepEqual(p.specs(names), fitting[0].specs(names)) }
	if len(fitting) == 0 || slices.ContainsFunc(fitting, differs) {
		return nil
	}
	return fitting[0]
}

func (p *past) specs(names []string) map[string]service.GroupSpec {
	specs := map[string]service.GroupSpec{}
	for _, g := range p.groups {
		if slices.Contains(names, g.Name) {
			specs[g.Name] = g.GroupSpec
		}
	}
	return specs
}
