package report

import (
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// addWrongImage adds the finding that a door sends for an image that the registry does not have.
func addWrongImage(why *whyinfo.Why, image string) {
	found := finding.Images{NotFound: []string{image}}
	for _, h := range why.Hosts {
		if h.Message == "ErrImagePull" {
			found.PullFails = append(found.PullFails, h.Host)
		}
	}
	why.Annotations = map[string]string{finding.Annotation: finding.Encode(found)}
}

func TestOneCauseIsShownOnce(t *testing.T) {
	const (
		notFound = "busybox:1.53 was not found"
		setImage = "picket set image ds/web main=IMAGE -n shop"
		create   = "picket create configmap hello -n shop --from-literal=KEY=VALUE"
		config   = "the new pod cannot be created: CreateContainerConfigError"
		oldPod   = "a pod of an older revision"
		aside    = reasons.CannotMakePod
	)
	for _, tt := range []struct {
		name, lookup, blockedBy, reason string
		messages                        []string // one for each host
		problems                        int
		want                            []string
	}{
		{"wrong tag", notFound, "", "ErrImagePull", []string{""}, 2, []string{setImage}},
		{"wrong tag in an update", notFound, aside, "Aside", []string{"ErrImagePull"}, 3, []string{setImage}},
		{"wrong tag and a crash", notFound, "", "CrashLoopBackOff", []string{""}, 2, []string{setImage, "picket logs p -n shop --previous"}},
		{"wrong tag and a lost host", notFound, reasons.HostLost, "ErrImagePull", []string{""}, 3, []string{setImage, "unblock"}},
		{"wrong tag and a halted rollout", notFound, reasons.HostStuck, "ErrImagePull", []string{""}, 3, []string{setImage, "unblock"}},
		{"wrong tag and a failed pull of the old image", notFound, "", "ErrImagePull", []string{oldPod}, 2, []string{setImage, "picket describe pod p -n shop"}},
		{"wrong login", "401", "", "ErrImagePull", []string{""}, 2, []string{"picket why ds/web -n shop", "picket describe pod p -n shop"}},
		{"missing ConfigMap", "", aside, "Aside", []string{config, config + `: configmap "hello" not found`}, 2, []string{create}},
		{"unknown cause", "", aside, "Aside", []string{config}, 2, []string{"unblock", "picket describe ds/web -n shop"}},
		{
			"missing Secret", "", "", "Other",
			[]string{`MountVolume.SetUp failed for volume "v": secret "tls" not found`},
			1,
			[]string{"picket create secret generic tls -n shop --from-literal=KEY=VALUE"},
		},
	} {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}}
		ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "side", Image: "box:1.53"}, {Name: "main", Image: "busybox:1.53"}}
		ds.Status.Conditions = []appsv1.DaemonSetCondition{{Type: daemonset.ConditionBlocked, Reason: tt.blockedBy}}
		if tt.lookup != "" {
			ds.Status.Conditions = append(ds.Status.Conditions, appsv1.DaemonSetCondition{Type: daemonset.ConditionImages, Reason: reasons.RegistryRefused, Message: tt.lookup})
		}
		why := &whyinfo.Why{ObjectMeta: ds.ObjectMeta}
		if tt.blockedBy != "" {
			why.Rollout = whyinfo.Rollout{State: reasons.Blocked, Command: "unblock"}
		}
		for _, message := range tt.messages {
			why.Hosts = append(why.Hosts, whyinfo.Host{Pod: "p", State: reasons.NotReady, Reason: tt.reason, Message: message, Current: message != oldPod})
		}
		if tt.lookup == notFound {
			addWrongImage(why, "busybox:1.53")
		}
		s := Build(Input{DaemonSets: []DaemonSet{{DaemonSet: ds, Why: why}}})
		var got []string
		for _, p := range s.Problems {
			if command, _, _ := strings.Cut(p.Command, "  #"); !p.Consequence {
				got = append(got, command)
			}
		}
		if !slices.Equal(got, tt.want) || len(s.Problems) != tt.problems {
			t.Errorf("%s: got %q of %d problems, want %q of %d", tt.name, got, len(s.Problems), tt.want, tt.problems)
		}
	}
}

func TestOneMistakeInAFileIsOneProblem(t *testing.T) {
	for state, conditions := range map[string][]appsv1.DaemonSetCondition{
		"RolledBack": {{Type: "ConfigOutdated", Status: corev1.ConditionTrue, Reason: "EarlierContents", Message: "detail"}},
		"Progressing": {
			{Type: "UpdateAtRisk", Message: "detail"},
			{Type: daemonset.ConditionImages, Reason: reasons.RegistryRefused, Message: "box:2 was not found"},
		},
	} {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}, Status: appsv1.DaemonSetStatus{Conditions: conditions}}
		ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main", Image: "box:2"}}
		why := &whyinfo.Why{ObjectMeta: ds.ObjectMeta, Rollout: whyinfo.Rollout{State: state, Message: "correct web.yaml", Files: "web.yaml"}}
		if state == "RolledBack" {
			ds.Annotations = map[string]string{"picket.io/update-failed": "hash"}
		} else {
			why.Hosts = []whyinfo.Host{{Pod: "p", State: reasons.Available, Reason: "Aside", Message: "ErrImagePull"}}
			addWrongImage(why, "box:2")
		}
		shown := slices.DeleteFunc(Build(Input{DaemonSets: []DaemonSet{{DaemonSet: ds, Why: why}}}).Problems, func(p Problem) bool { return p.Consequence })
		if len(shown) != 1 {
			t.Fatalf("%s: the problems are %+v", state, shown)
		}
		if p := shown[0]; !strings.Contains(p.Message, "web.yaml") || strings.Contains(p.Command, "set image") || !slices.Equal(p.Details, []string{"detail"}) {
			t.Errorf("%s: the problem is %+v", state, p)
		}
	}
}
