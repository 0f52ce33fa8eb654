package whyinfo

import "strings"

// FleetImage is an image that pods of DaemonSets need, with the hosts that run it, as `picket image list` shows it.
type FleetImage struct {
	Reference string `json:"reference"` // as written in the templates
	// Digest is the digest of the manifest or index. It is empty if each host follows its pull policy.
	Digest     string   `json:"digest,omitempty"`
	DaemonSets []string `json:"daemonSets"`         // namespace/name
	Running    []string `json:"running,omitempty"`  // hosts whose pod has it
	Lacking    []string `json:"lacking,omitempty"`  // hosts whose pod cannot pull this or another of its images
	Prepared   []string `json:"prepared,omitempty"` // hosts that have it, and run no container with it
	// Received lists the download sources by host, if they were requested.
	Received []ReceivedImage `json:"received,omitempty"`
	// Registry is why the image cannot be pulled from a registry. It is set only for images at risk.
	Registry string `json:"registry,omitempty"`
}

// PushedTags tells whether the registries have other images than a DaemonSet runs, under its tags with the pull policy Always.
type PushedTags struct {
	// Digests has the new digests by reference.
	Digests map[string]string `json:"digests,omitempty"`
	// RestartedAt is the value of the template's annotation with which an update to these images begins. If they have already failed, it is
	// the value of that update, so that a door refuses it as any repeated change.
	RestartedAt string `json:"restartedAt,omitempty"`
	// Errors has the errors of the lookups that have failed, by reference.
	Errors map[string]string `json:"errors,omitempty"`
}

// ReceivedImage is how many bytes of an image a host received from other hosts and from registries.
type ReceivedImage struct {
	Host           string `json:"host"`
	FromHosts      int64  `json:"fromHosts"`
	FromRegistries int64  `json:"fromRegistries"`
}

// Matches reports whether i is the image with the reference and digest that a host reports.
func (i FleetImage) Matches(reference, digest string) bool {
	if i.Digest == digest {
		return true
	}
	// An image without a digest is identified by its reference.
	hasReference := i.Reference == reference || i.Reference+":latest" == reference
	return i.Digest == "" && hasReference
}

// Pinned returns the reference with the digest.
func (i FleetImage) Pinned() string {
	if i.Digest == "" || strings.Contains(i.Reference, "@") {
		return i.Reference
	}
	return i.Reference + "@" + i.Digest
}
