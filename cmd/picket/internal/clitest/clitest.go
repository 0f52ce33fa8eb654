// Package clitest builds the objects that the tests of several commands print.
package clitest

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// HalfUpdated is a fleet of 5,000 hosts in the middle of an update: 300 pods crash, a rack is lost, and 200 hosts are not to run it.
func HalfUpdated() *whyinfo.Why {
	web := SetOf("shop", "web", 4800, 2500, 4200, "WaitingForAvailability")
	why := WhyOf(web, reasons.Progressing, "2500 of 4800 pods are updated")
	for i := range 5000 {
		h := whyinfo.Host{Host: fmt.Sprintf("host-%04d", i), Placed: true, Pod: fmt.Sprintf("web-%04d", i), Revision: 2, RevisionHash: "5d4f", Current: true, State: reasons.Available}
		switch {
		case i < 300:
			h.State, h.Reason, h.Message = reasons.NotReady, "CrashLoopBackOff", "pod "+h.Pod+" crashes"
		case i < 600:
			h.State, h.Message = reasons.Silent, "no word from it since noon"
		case i >= 4800:
			h = whyinfo.Host{Host: h.Host, State: reasons.NotPlaced, By: "taint dedicated=gpu:NoSchedule is not tolerated"}
		case i >= 2800:
			h.Revision, h.RevisionHash, h.Current, h.Reason, h.Message = 1, "6b8c", false, "Before", fmt.Sprintf("waiting for host-%04d", i-1)
		}
		why.Hosts = append(why.Hosts, h)
	}
	return why
}

// NodeOf is a host's Node with its condition Ready, and others that are true.
func NodeOf(name string, ready corev1.ConditionStatus, reason, message string, others ...corev1.NodeConditionType) corev1.Node {
	n := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	for _, kind := range others {
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: kind, Status: corev1.ConditionTrue, Message: "it runs short"})
	}
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeReady, Status: ready, Reason: reason, Message: message})
	return n
}

// SetOf returns a DaemonSet with a status. progress is the reason of its condition Progressing.
func SetOf(namespace, name string, desired, updated, available int32, progress string) *appsv1.DaemonSet {
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	ds.Status.DesiredNumberScheduled, ds.Status.UpdatedNumberScheduled, ds.Status.NumberAvailable = desired, updated, available
	ds.Status.Conditions = []appsv1.DaemonSetCondition{
		{Type: daemonset.ConditionAvailable, Message: fmt.Sprintf("%d of %d pods are available", available, desired)},
		{Type: daemonset.ConditionProgressing, Reason: progress},
	}
	return ds
}

// WhyOf returns the state of a DaemonSet's rollout on the given hosts.
func WhyOf(ds *appsv1.DaemonSet, state, message string, hosts ...whyinfo.Host) *whyinfo.Why {
	return &whyinfo.Why{ObjectMeta: ds.ObjectMeta, Hosts: hosts, Rollout: whyinfo.Rollout{
		State: state, Message: message, Command: "picket go on",
		Desired: ds.Status.DesiredNumberScheduled, Updated: ds.Status.UpdatedNumberScheduled, Available: ds.Status.NumberAvailable,
	}}
}
