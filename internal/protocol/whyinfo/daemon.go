package whyinfo

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// Daemon describes a DaemonSet on one host, as that host knows it. route.Daemon serves it.
type Daemon struct {
	metav1.TypeMeta `json:",inline"`
	Host            string `json:"host"`
	// Stop is set if a user has stopped the daemon on the host.
	Stop *stopped.Stop `json:"stop,omitempty"`
	// Pods omits the pods whose processes have all exited after a stop.
	Pods []*corev1.Pod `json:"pods,omitempty"`
	// Message is why the host has no available pod of the current revision; "" if it has one.
	Message string `json:"message,omitempty"`
	// Waits is set if the host has no pod, and creates none until a wave begins or the update continues.
	Waits bool `json:"waits,omitempty"`
	// LastStop is set if the last pod that picket has stopped did not stop cleanly.
	LastStop exits.Outcome `json:"lastStop,omitzero"`
	Exits    []exits.Exit  `json:"exits,omitempty"` // oldest first
	// Revisions has the numbers of the DaemonSet's revisions, by their hashes.
	Revisions map[string]int64 `json:"revisions,omitempty"`
}
