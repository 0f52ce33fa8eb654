package trial

// Health is a set of facts about a host's pod of any revision. The bits are sent. A pod without trouble has none, except
// RestoredFailed, Routine and Compared.
type Health uint8

// Only protected DaemonSets report the facts from Failing to Routine.
const (
	// Cleared means that the trouble says nothing against the pod's revision: the watch had ended, or the pod has recovered from a blip.
	Cleared Health = 1 << iota
	// Failing means that the pod is unstable, or has not been ready for longer than a start takes.
	Failing
	// FailedBefore means that the host's pod was failing before the current revision had reached any host, and has not recovered.
	FailedBefore
	// Restored means that a rollback has created the pod, and its watch has not ended.
	Restored
	// RestoredFailed means that the pod was failing at some time of that watch.
	RestoredFailed
	// Routine means that the daemon exits with code 0 regularly, and no update is the cause.
	Routine
	// Compared means that the host compares the pod with the pod that it has replaced.
	Compared
	// Anomalous means that the comparison shows an anomaly, or did so at the end of the pod's wave.
	Anomalous
)

// Has reports whether the set has all of the facts.
func (h Health) Has(facts Health) bool { return h&facts == facts }
