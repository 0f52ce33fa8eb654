package daemonset

// Word is the name of PeerStatus in earlier releases.
//
// Deprecated: use PeerStatus.
type Word = PeerStatus

// Said is the name of AckedViews in earlier releases.
//
// Deprecated: use AckedViews.
type Said = AckedViews

// Found is the name of StartupState in earlier releases.
//
// Deprecated: use StartupState.
type Found = StartupState

// Own is the name of SelfState in earlier releases.
//
// Deprecated: use SelfState.
type Own = SelfState

// Course is the name of WaveProgress in earlier releases.
//
// Deprecated: use WaveProgress.
type Course = WaveProgress
