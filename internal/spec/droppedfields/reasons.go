package droppedfields

import "regexp"

// reasons explain the known cases; the first match applies. The warning names the part of the path that matches.
var reasons = []struct {
	kind string // "" for all kinds
	path *regexp.Regexp
	text string
}{
	{"", regexp.MustCompile(`^status\b`), "picketd reports the status: remove the field"},
	{"", regexp.MustCompile(`^spec\.(template\.spec\.)?serviceAccount$`), "serviceAccountName takes precedence: set that field instead"},
	{"", regexp.MustCompile(`^metadata\.(annotations|labels)\[picket\.io/.*`), "picketd sets this key: use another key"},
	{"Namespace", regexp.MustCompile(`^metadata\.labels\[kubernetes\.io/metadata\.name\]`), "this label always has the name of the namespace: use another key"},
	{"Secret", regexp.MustCompile(`^data\[.*`), "the same key in stringData takes precedence: remove one of the two"},
	{"Node", regexp.MustCompile(`^metadata\.(finalizers|ownerReferences)`), "a Node exists until its host is removed from the fleet: remove the field"},
	{"Node", regexp.MustCompile(`^spec\.configSource`), "there is no kubelet to configure: edit picketd.yaml on the host instead"},
	{"Node", regexp.MustCompile(`^spec\.externalID`), "the field is deprecated: set spec.providerID instead"},
	{"Node", regexp.MustCompile(`^spec\.podPreemptionPolicy`), "there is no preemption: remove the field"},
	{"Node", regexp.MustCompile(`^spec\.taints\[\d+\]\.timeAdded`), "each host counts tolerationSeconds from when it receives the taint: remove the field"},
	{"Node", regexp.MustCompile(`^spec\.taints\[\d+\]`), "picketd derives this taint from the host's state: use another key, or run picket cordon"},
}

func explain(kind, path string) Field {
	for _, r := range reasons {
		if match := r.path.FindString(path); match != "" && (r.kind == "" || r.kind == kind) {
			return Field{match, "not stored, because " + r.text}
		}
	}
	return Field{path, "not stored, because picket does not support this field or sets it itself: remove the field"}
}
