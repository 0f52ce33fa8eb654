package daemonset

// These aliases keep the type names of earlier releases.
type (
	// Deprecated: use PeerStatus.
	Word = PeerStatus
	// Deprecated: use AckedViews.
	Said = AckedViews
	// Deprecated: use StartupState.
	Found = StartupState
	// Deprecated: use SelfState.
	Own = SelfState
	// Deprecated: use WaveProgress.
	Course = WaveProgress
)
