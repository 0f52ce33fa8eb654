package daemonset

import (
	"testing"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

func TestPromotionWarning(t *testing.T) {
	well := whyinfo.Host{Host: "a", Wave: 1, Current: true, State: reasons.Available}
	host := func(wave int, state, reason string) whyinfo.Host {
		return whyinfo.Host{Host: "b", Wave: wave, State: state, Reason: reason}
	}
	held, waiting, done := whyinfo.Wave{State: reasons.Held, Available: 1}, whyinfo.Wave{State: whyinfo.WaveWaiting}, whyinfo.Wave{State: whyinfo.WaveDone}
	for name, c := range map[string]struct {
		waves []whyinfo.Wave
		other whyinfo.Host
		want  string
	}{
		"the canaries are available":      {[]whyinfo.Wave{held, waiting}, host(1, reasons.Available, ""), ""},
		"a canary crashes":                {[]whyinfo.Wave{held, waiting}, host(1, reasons.NotReady, "CrashLoopBackOff"), "no pod is available on b"},
		"a canary is unreachable":         {[]whyinfo.Wave{held, waiting}, host(1, reasons.Silent, ""), "picket cannot reach b"},
		"a canary cannot pull the image":  {[]whyinfo.Wave{held, waiting}, host(1, reasons.Available, "Aside"), "the new pod cannot be created on b"},
		"a canary crashes in wave 2":      {[]whyinfo.Wave{done, held, waiting}, host(1, reasons.NotReady, ""), "no pod is available on b"},
		"there is no canary":              {[]whyinfo.Wave{{State: whyinfo.WaveStuck}, waiting}, host(2, reasons.Available, "Wave"), "no host in wave 1 runs it"},
		"an old pod of a later wave dies": {[]whyinfo.Wave{held, waiting}, host(2, reasons.NotReady, ""), ""},
		"the last wave is open":           {[]whyinfo.Wave{done, {State: whyinfo.WaveOpen}}, host(1, reasons.NotReady, ""), ""},
		"there are no waves":              {nil, host(0, reasons.NotReady, ""), ""},
	} {
		why := whyinfo.Why{Rollout: whyinfo.Rollout{Revision: 2}, Waves: c.waves, Hosts: []whyinfo.Host{well, c.other}}
		if got, want := PromotionWarning(&why), withPrefix("revision 2 may not work: ", c.want); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
