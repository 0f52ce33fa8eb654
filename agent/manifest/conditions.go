package manifest

import "github.com/picketd/picket/agent/daemonset"

// PodUnstable is the condition of a pod that fails repeatedly, see daemonset.PodUnstable.
const PodUnstable = daemonset.PodUnstable
