package nodes

import (
	"maps"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/advice/cnisetup"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// Certificates describes the certificates that a host uses. Authorities are identified by their fingerprints.
type Certificates struct {
	Authorities []string `json:"authorities"`      // in its ca.crt
	By          string   `json:"by,omitempty"`     // the issuer of its certificate
	Renews      string   `json:"renews,omitempty"` // the renewing authority whose key the host has
	// ManagedKey is the value of pki.AnnotationManagedKey.
	ManagedKey string `json:"managedKey,omitempty"`
}

// CNISettings are a host's runtime.cniConf and runtime.cniBin.
type CNISettings struct {
	Conf string   `json:"conf"`
	Bin  []string `json:"bin"`
}

// ownAnnotations returns the annotations that users cannot write. The role of a door is not a label, so that a new certificate moves no
// pods.
func (n *Node) ownAnnotations() map[string]string {
	cni := ptr.Deref(n.Report.CNI, CNISettings{})
	return map[string]string{
		pki.AnnotationGossipKeys:  strings.Join(n.Report.GossipKeys, ","),
		pki.AnnotationAuthorities: strings.Join(n.Report.Certificates.Authorities, ","),
		pki.AnnotationCertifiedBy: n.Report.Certificates.By,
		pki.AnnotationManagedKey:  n.Report.Certificates.ManagedKey,
		pki.AnnotationDoor:        strconv.FormatBool(n.Door),

		daemonset.AnnotationConditionReporters: n.conditionReporters(),
		finding.Annotation:                     n.findings(),

		cnisetup.AnnotationConf: cni.Conf,
		cnisetup.AnnotationBin:  strings.Join(cni.Bin, ":"),

		fleetinfo.AnnotationRebooting:      n.Rebooting.Annotation(),
		fleetinfo.AnnotationCanReboot:      string(n.Report.Reboot.Support),
		fleetinfo.AnnotationRebootRequired: string(n.Report.Reboot.Need),

		fleetinfo.AnnotationPodRangeOverlap: n.Report.PodRangeOverlap,

		stopped.Annotation: n.Report.Stopped.Encode(),
	}
}

// findings returns the value of finding.Annotation. Like their conditions, findings are omitted while the host is unreachable.
func (n *Node) findings() string {
	problems := n.problems()
	if len(problems) == 0 || n.Ready().Status == corev1.ConditionUnknown {
		return ""
	}
	all := map[string][]finding.Finding{}
	for kind, p := range problems {
		if len(p.Findings) > 0 {
			all[string(kind)] = p.Findings
		}
	}
	if len(all) == 0 {
		return ""
	}
	return finding.Encode(all)
}

func (n *Node) allAnnotations() map[string]string {
	all := n.ownAnnotations()
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	for key, f := range n.Report.Daemons.Annotations {
		if !IsReservedAnnotation(key) {
			all[key] = f.Value
		}
	}
	maps.Copy(all, n.userAnnotations(n.userFields().Annotations))
	return all
}

func (n *Node) userAnnotations(annotations map[string]string) map[string]string {
	own, users := n.ownAnnotations(), maps.Clone(annotations)
	maps.DeleteFunc(users, func(name, _ string) bool { _, found := own[name]; return found })
	return users
}
