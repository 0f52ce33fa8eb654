package dashboard

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestEveryPodReasonHasATitle(t *testing.T) {
	for code := range 256 {
		reason := daemonset.Code(code).String()
		if title := titleOf(report.Problem{DaemonSet: "default/web", Hosts: []string{"a"}, Reason: reason}, &corev1.Node{}); !strings.Contains(title, " ") {
			t.Errorf("the title for %s is %q", reason, title)
		}
	}
}

// watcherOf returns a watcher that has listed one host and no daemon set.
func watcherOf(conditions ...corev1.NodeCondition) *watcher {
	w := newWatcher(API{}, nil)
	w.replaceNodes([]corev1.Node{{
		ObjectMeta: metav1.ObjectMeta{Name: "a", Annotations: map[string]string{daemonset.AnnotationConditionReporters: "Other=default/detector"}},
		Status:     corev1.NodeStatus{Conditions: conditions},
	}})
	w.replaceSets(nil)
	return w
}

var ready = corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "PicketReady"}

func TestTitlesOfHostProblems(t *testing.T) {
	for want, conditions := range map[string][]corev1.NodeCondition{
		"Host is unreachable":           nil,
		"Host is not ready":             {{Type: corev1.NodeReady, Status: corev1.ConditionFalse, Reason: "Other"}},
		"Disk pressure":                 {ready, {Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue}},
		"Daemon reports a host problem": {ready, {Type: "Other", Status: corev1.ConditionTrue}},
		"Pod API requests are rejected": {ready, {Type: "PodRequestsRefused", Status: corev1.ConditionTrue, Message: "DaemonSet default/unlisted: forbidden"}},
	} {
		if problems := watcherOf(conditions...).buildSnapshot(t.Context()).Sum.Problems; len(problems) != 1 || problems[0].Title != want {
			t.Errorf("the problems are %+v, want one with the title %q", problems, want)
		}
	}
}

func TestPodThatNeverStartsBecomesAProblem(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		w := watcherOf(ready)
		meta := metav1.ObjectMeta{Namespace: "default", Name: "web"}
		w.setChanged(&appsv1.DaemonSet{ObjectMeta: meta}, false)
		for _, wantOK := range []bool{true, false} {
			w.applyWhy(w.sets["default/web"], &whyinfo.Why{ObjectMeta: meta, Hosts: []whyinfo.Host{{Host: "a", Placed: true, State: reasons.NoPod}}})
			if sum := w.buildSnapshot(t.Context()).Sum; sum.OK != wantOK {
				t.Errorf("the summary is %+v, want OK %v", sum, wantOK)
			}
			time.Sleep(report.StartTime)
		}
	})
}

func TestNewPodThatStaysUnreadyBecomesAProblem(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		w := watcherOf(ready)
		meta := metav1.ObjectMeta{Namespace: "default", Name: "web"}
		w.setChanged(&appsv1.DaemonSet{ObjectMeta: meta}, false)
		host := whyinfo.Host{Host: "a", Placed: true, Current: true, State: reasons.Updating, Reason: reasons.ReadinessProbe, Since: new(metav1.Now())}

		for _, want := range []byte{cellChanging, cellFailing} {
			w.applyWhy(w.sets["default/web"], &whyinfo.Why{ObjectMeta: meta, Hosts: []whyinfo.Host{host}})
			got := w.buildSnapshot(t.Context())
			if got.Sets[0].Cells[0] != want || got.Sum.OK != (want == cellChanging) {
				t.Errorf("the cells are %q and the summary is %+v, want the cell %q", got.Sets[0].Cells, got.Sum, want)
			}
			time.Sleep(report.StartTime)
		}
	})
}

func TestChangedLabelsAreANote(t *testing.T) {
	w := watcherOf(ready)
	meta := metav1.ObjectMeta{Namespace: "default", Name: "web"}
	why := &whyinfo.Why{ObjectMeta: meta, Hosts: []whyinfo.Host{
		{Host: "a", Pod: "web-a", Placed: true, Current: true, State: reasons.Available, Override: 2, OverrideName: "role=db", LabelsChanged: true},
	}}
	w.setChanged(&appsv1.DaemonSet{ObjectMeta: meta}, false)
	w.applyWhy(w.sets["default/web"], why)
	if sum := w.buildSnapshot(t.Context()).Sum; !sum.OK || len(sum.Notes) != 1 || sum.Notes[0].Command != "picket delete pod web-a" {
		t.Errorf("the summary is %+v", sum)
	}
	page := daemonSetPage{Why: why}
	page.describeHosts()
	if want := "2 (role=db), labels changed"; page.Overrides["a"] != want || page.Groups[0].Override != want {
		t.Errorf("the page is %+v, want the override %q", page, want)
	}
}

// levelAPI responds to every request with the level of a fleet.
type levelAPI struct {
	level *atomic.Pointer[fleetlevel.Status]
}

func (l levelAPI) RoundTrip(*http.Request) (*http.Response, error) {
	r := httptest.NewRecorder()
	err := json.NewEncoder(r).Encode(l.level.Load())
	return r.Result(), err
}

func TestTitlesOfConditions(t *testing.T) {
	for reason, want := range map[string]string{
		"ClusterDNSUnavailable": "Cluster DNS unavailable",
		"ImageGCFailed":         "Image GC failed",
		"PodAPIUnavailable":     "Pod API unavailable",
		"FanBroken":             "Fan broken", // from a newer release
	} {
		if got := titleOf(report.Problem{Hosts: []string{"a"}, Reason: reason}, &corev1.Node{}); got != want {
			t.Errorf("%s: got %q, want %q", reason, got, want)
		}
	}
}

func problemTitles(ctx context.Context, w *watcher) (titles string) {
	for _, p := range w.buildSnapshot(ctx).Sum.Problems {
		titles += p.Title + ";"
	}
	return titles
}

// All pods look healthy during a hold.
func TestAnIncompleteUpgradeIsAProblem(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var level atomic.Pointer[fleetlevel.Status]
		level.Store(&fleetlevel.Status{Level: fleetlevel.Lowest, Hold: &fleetlevel.Hold{Hosts: []string{"old"}}})
		w := watcherOf(ready)
		w.api = API{Base: &url.URL{Scheme: "http", Host: "api"}, RoundTripper: levelAPI{&level}}
		go w.pollHold(t.Context())

		for _, want := range []string{"Upgrade incomplete;", ""} {
			select {
			case change := <-w.changes:
				change()
			case <-time.After(time.Minute):
				t.Fatal("the level is no longer requested")
			}
			if got := problemTitles(t.Context(), w); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			level.Store(&fleetlevel.Status{Level: fleetlevel.Known})
		}
	})
}

// A door of an earlier release has stored the annotation, and all pods look healthy.
func TestUncheckedOverridesAreAProblem(t *testing.T) {
	w := watcherOf(ready)
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", Generation: 1}}
	ds.Spec.Template.Annotations = map[string]string{overrides.Annotation: "- nodes"}
	w.setChanged(ds, false)
	w.applyWhy(w.sets["default/web"], &whyinfo.Why{ObjectMeta: ds.ObjectMeta})

	if got := problemTitles(t.Context(), w); got != "Overrides are invalid;" {
		t.Errorf("got %q", got)
	}
}
