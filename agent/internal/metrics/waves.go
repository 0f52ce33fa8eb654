package metrics

import (
	"cmp"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// Wave is the wave of a DaemonSet's update that is open or comes next.
type Wave struct {
	Namespace, DaemonSet string
	daemonset.Position
	Check *wavecheck.Round // nil if the wave has no check
}

// maxAwaitedHosts limits the series of picket_rollout_wave_waits_for for each DaemonSet.
const maxAwaitedHosts = 5

var waveStates = [...]string{whyinfo.WaveWaiting, whyinfo.WaveOpen, reasons.Soaking, reasons.Held, whyinfo.WaveStuck}

var waveFamilies = []family[Wave]{
	{
		"picket_rollout_wave", "Number of the current or next wave. It is absent if no rollout in waves is in progress, and during the last wave." + fleetWide, prometheus.GaugeValue,
		daemonSetLabels,
		func(w Wave, put func(float64, ...string)) { put(float64(w.Wave), w.Namespace, w.DaemonSet) },
	},
	{
		"picket_rollout_wave_state", "Whether the current wave is in the state: Waiting (not started), Open (its hosts are updating), Soaking, Held " +
			"(waiting for picket rollout promote) or Stuck." + fleetWide, prometheus.GaugeValue,
		[]string{"namespace", "daemonset", "state"},
		func(w Wave, put func(float64, ...string)) {
			for _, state := range waveStates {
				put(boolValue(w.State == state), w.Namespace, w.DaemonSet, state)
			}
		},
	},
	{
		"picket_rollout_wave_end_timestamp_seconds", "Earliest Unix time at which a wave in the state Soaking ends." + fleetWide, prometheus.GaugeValue, daemonSetLabels,
		func(w Wave, put func(float64, ...string)) {
			if w.State == reasons.Soaking {
				put(float64(w.Until.Unix()), w.Namespace, w.DaemonSet)
			}
		},
	},
	{
		"picket_rollout_wave_waits_for", "A host that the wave needs before it can start or end; always 1. At most 5 hosts are listed." + fleetWide, prometheus.GaugeValue,
		[]string{"namespace", "daemonset", "host"},
		func(w Wave, put func(float64, ...string)) {
			for _, host := range w.WaitsFor[:min(len(w.WaitsFor), maxAwaitedHosts)] {
				put(1, w.Namespace, w.DaemonSet, host)
			}
		},
	},
	{
		"picket_rollout_check_value", "Last value of picket.io/wave-check for a host of the open wave; NaN if there is none. Only doors have it.",
		prometheus.GaugeValue,
		[]string{"namespace", "daemonset", "host"},
		func(w Wave, put func(float64, ...string)) {
			for _, h := range cmp.Or(w.Check, &wavecheck.Round{}).Hosts {
				value, _ := strconv.ParseFloat(cmp.Or(h.Value, "NaN"), 64)
				put(value, w.Namespace, w.DaemonSet, h.Host)
			}
		},
	},
}

const windowHelp = "Unix time at which the maintenance window opens; absent unless it is closed."

var windowFamily = family[*appsv1.DaemonSet]{
	"picket_rollout_window_opens_timestamp_seconds", windowHelp + fleetWide, prometheus.GaugeValue, daemonSetLabels,
	func(ds *appsv1.DaemonSet, put func(float64, ...string)) {
		if opens := window.Of(ds.Annotations).At(time.Now()).Opens; !opens.IsZero() {
			put(float64(opens.Unix()), ds.Namespace, ds.Name)
		}
	},
}

// failureFamily has the cause as a label, so that an alert can show it. A cause has no text from a container.
var failureFamily = family[*appsv1.DaemonSet]{
	"picket_rollout_failure", "An update that has failed, and has been neither corrected nor accepted; always 1. The state is RolledBack, Halted " +
		"or Retrying, and the cause is a sentence for people." + fleetWide, prometheus.GaugeValue,
	[]string{"namespace", "daemonset", "state", "cause"},
	func(ds *appsv1.DaemonSet, put func(float64, ...string)) {
		if c := statusof.DaemonSet(ds.Status, failure.ConditionFailed); c.Type != "" {
			put(1, ds.Namespace, ds.Name, c.Reason, c.Message)
		}
	},
}
