package runtime

import (
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/pkg/labels"

	"github.com/picketd/picket/runtime/internal/image"
)

// reservedLabels are the prefixes of the labels that picket, Kubernetes and containerd act on or vouch for.
var reservedLabels = []string{"picket.io/", "io.kubernetes.", "io.containerd.", labels.ReservedPrefix, labels.CRIContainerdPrefix}

// labelsOfImage returns the labels that a container inherits from its image, as with containerd's CRI plugin. Monitors take the name and
// the version of a service from them.
func (b *specBuilder) labelsOfImage(img *image.Unpacked) map[string]string {
	inherited := map[string]string{}
	for key, value := range img.Config.Labels {
		isReserved := slices.ContainsFunc(reservedLabels, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		if isReserved || labels.Validate(key, value) != nil {
			b.cfg.Log.Warn("a container does not inherit a label of its image: it is reserved or too long", "image", img.Ref, "label", key[:min(len(key), 100)])
			continue
		}
		inherited[key] = value
	}
	return inherited
}
