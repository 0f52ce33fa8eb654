// Package wellknown has the names and numbers on which several of picket's programs and packages must agree.
package wellknown

import "errors"

// ErrImageRejected is returned by package runtime for an image that a host's verifiers have not accepted.
var ErrImageRejected = errors.New("the image is not trusted")

// Labels of a container in containerd. Package pod sets them, and package runtime derives the kubelet's labels from them.
const (
	LabelPodUID       = "picket.io/pod-uid"
	LabelPodName      = "picket.io/pod-name"
	LabelPodNamespace = "picket.io/pod-namespace"
	LabelContainer    = "picket.io/container"
	LabelAttempt      = "picket.io/attempt"
)

// AnnotationDoor is described at pki.AnnotationDoor.
const AnnotationDoor = "picket.io/door"

// NamedVolumes is the name of a directory whose subdirectories are like Docker's named volumes: an empty one gets the image's files.
const NamedVolumes = "picket-volumes"

// NamedVolumesDir has the named volumes of converted Docker lines and compose files. Only root may access it.
const NamedVolumesDir = "/var/lib/" + NamedVolumes

// The default ports.
const (
	GossipPort    = 9745
	APIPort       = 9746
	MetricsPort   = 9747
	DashboardPort = 9748
	PodAPIPort    = 9749
)
