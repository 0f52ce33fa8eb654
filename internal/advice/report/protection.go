package report

import (
	"fmt"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
)

// addProtection notes that a fleet is unprotected, or reports that it has lost its defaults. In a fleet of one host, the canary is the fleet.
func (s *Status) addProtection(in Input) {
	s.Unprotected = len(in.Nodes) > 1 && len(in.DaemonSets) > 0
	for _, ds := range in.DaemonSets {
		if protect.Get(ds.Annotations, protect.Annotation) != "" {
			s.Unprotected = false
		}
		if lost := protect.CopyOf(ds.Annotations).Lost; lost != "" {
			s.add(lostDefaults(lost))
		}
	}
}

func lostDefaults(lost string) Problem {
	p := Problem{
		Reason: reasons.DefaultsLost, Command: "picket protect  # or, to end the protection: picket protect --off",
		Message: fmt.Sprintf("the ConfigMap %s/%s is %s, so the DaemonSets keep their last defaults", protect.Namespace, protect.ConfigMap, lost),
	}
	if lost == protect.LostInvalid {
		p.Command = "picket edit configmap/" + protect.ConfigMap + NamespaceFlag(protect.Namespace)
	}
	return p
}
