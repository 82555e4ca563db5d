package donor

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestWhoseStateMayReplaceWhose(t *testing.T) {
	machine := func(name string, b service.Build, found *service.Replay) service.MachineStatus {
		return service.MachineStatus{Machine: name, Build: &b, Replay: found}
	}
	const plugin, deployed = "plugin:m", service.DeployedPrefix + "m@1+00"
	a, b := service.Build{SHA256: "a", FilesSHA256: "f"}, service.Build{SHA256: "b", FilesSHA256: "f"}
	interpreted := service.Build{SHA256: "a", FilesSHA256: "f", Interpreter: "i"}
	note, differs, plain := new(service.Replay), &service.Replay{Differs: 1}, machine(plugin, a, nil)
	for name, c := range map[string]struct {
		from, to                service.MachineStatus
		lends, copies, rebuilds bool
	}{
		"the same build":           {plain, plain, true, true, true},
		"another checksum":         {machine(plugin, b, nil), plain, false, false, true},
		"other files":              {machine(plugin, service.Build{SHA256: "a"}, nil), plain, false, false, true},
		"another interpreter":      {machine(plugin, interpreted, nil), plain, false, false, true},
		"a note":                   {machine(plugin, a, note), plain, false, false, true},
		"a note and another build": {machine(plugin, b, note), plain, false, false, false},
		"a replay that differs":    {machine(plugin, a, differs), plain, false, false, false},
		"both have findings":       {machine(plugin, b, note), machine(plugin, a, note), false, true, true},
		"an upgrade between them":  {machine("plugin:m@2", b, nil), plain, true, true, true},
		"deployed for two systems": {machine(deployed, b, nil), machine(deployed, a, nil), true, true, true},
		"no machine has opened":    {machine(plugin, b, differs), service.MachineStatus{}, false, false, true},
	} {
		lends := VouchesFor(&c.from, &c.to)
		copies, refusal := MayCopy(&c.from, &c.to), CheckRebuild("g", &c.from, &c.to)
		if lends != c.lends || copies != c.copies || (refusal == nil) != c.rebuilds {
			t.Errorf("%s: lends: %t, is copied: %t, a rebuild: %v", name, lends, copies, refusal)
		}
	}
}
