package daemonset

import (
	"testing"

	"github.com/picketd/picket/internal/protocol/reasons"
)

func TestPromotionWarning(t *testing.T) {
	well := WhyHost{Host: "a", Wave: 1, Current: true, State: reasons.Available}
	host := func(wave int, state, reason string) WhyHost {
		return WhyHost{Host: "b", Wave: wave, State: state, Reason: reason}
	}
	held, waiting, done := WhyWave{State: reasons.Held, Available: 1}, WhyWave{State: WaveWaiting}, WhyWave{State: WaveDone}
	for name, c := range map[string]struct {
		waves []WhyWave
		other WhyHost
		want  string
	}{
		"the canaries are available":      {[]WhyWave{held, waiting}, host(1, reasons.Available, ""), ""},
		"a canary crashes":                {[]WhyWave{held, waiting}, host(1, reasons.NotReady, "CrashLoopBackOff"), "no pod is available on b"},
		"a canary is unreachable":         {[]WhyWave{held, waiting}, host(1, reasons.Silent, ""), "picket cannot reach b"},
		"a canary cannot pull the image":  {[]WhyWave{held, waiting}, host(1, reasons.Available, "Aside"), "the new pod cannot be created on b"},
		"a canary crashes in wave 2":      {[]WhyWave{done, held, waiting}, host(1, reasons.NotReady, ""), "no pod is available on b"},
		"there is no canary":              {[]WhyWave{{State: WaveStuck}, waiting}, host(2, reasons.Available, "Wave"), "no host in wave 1 runs it"},
		"an old pod of a later wave dies": {[]WhyWave{held, waiting}, host(2, reasons.NotReady, ""), ""},
		"the last wave is open":           {[]WhyWave{done, {State: WaveOpen}}, host(1, reasons.NotReady, ""), ""},
		"there are no waves":              {nil, host(0, reasons.NotReady, ""), ""},
	} {
		why := Why{Rollout: WhyRollout{Revision: 2}, Waves: c.waves, Hosts: []WhyHost{well, c.other}}
		if got, want := why.PromotionWarning(), withPrefix("revision 2 may not work: ", c.want); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
