package image

import (
	"strings"

	"github.com/opencontainers/go-digest"
)

// HostImage is the name of a built-in image without files. It exists on every host, but neither in containerd nor in a registry.
const HostImage = "localhost/picket-host"

var hostDigest = digest.FromString(HostImage)

// IsHost reports whether a reference from a manifest or from Ensure names HostImage.
func IsHost(ref string) bool {
	return strings.TrimSuffix(ref, "@"+hostDigest.String()) == HostImage
}

func hostImage() Image {
	ref := HostImage + "@" + hostDigest.String()
	return Image{Ref: ref, Digest: hostDigest.String(), ID: ref}
}

func unpackedHostImage() *Unpacked {
	i := hostImage()
	unpacked := &Unpacked{Ref: i.Ref, Digest: i.Digest}
	unpacked.Config.Env = []string{"HOME=/root"}
	return unpacked
}
