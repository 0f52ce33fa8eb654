package api_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Selected hosts pull the same image, each once, and a line tells how it went on each. A host that is not heard has an error.
func TestPullImages(t *testing.T) {
	f := startFleet(t, func(o *api.Options) { o.Images = &apitest.Images{} })
	h := f.Host("host-01")
	for _, name := range []string{"host-01", "host-02", "host-09"} {
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"disk": "ssd"}}})
	}
	c := newClient(t, h, "root", apitest.Admins)
	pull := func(image, hosts string) (code int, lines []api.PulledImage) {
		t.Helper()
		a := c.do("POST", "/picket.io/v1/images/pull?"+url.Values{"image": {image}, "hosts": {hosts}}.Encode(), "", "")
		for text := range strings.Lines(a.body) {
			var line api.PulledImage
			if a.code == http.StatusOK && json.Unmarshal([]byte(text), &line) == nil {
				lines = append(lines, line)
			}
		}
		slices.SortFunc(lines, func(a, b api.PulledImage) int { return strings.Compare(a.Host, b.Host) })
		return a.code, lines
	}
	for _, first := range []bool{true, false} {
		_, lines := pull("app", "disk=ssd")
		if len(lines) != 3 || lines[0] != (api.PulledImage{Host: "host-01", Digest: "sha256:app", Pulled: first}) ||
			lines[1] != (api.PulledImage{Host: "host-02", Digest: "sha256:app", Pulled: first}) || !strings.Contains(lines[2].Error, "host-09 cannot be reached") {
			t.Errorf("%+v", lines)
		}
	}
	for image, hosts := range map[string]string{"absent": "", "": "", "app": "disk=none", "other": "disk in"} {
		if code, lines := pull(image, hosts); code != http.StatusBadRequest {
			t.Errorf("%q on %q: %d %+v", image, hosts, code, lines)
		}
	}
}

// An archive goes to the host that is asked. What it answers names the author, and what is wrong.
func TestImportImages(t *testing.T) {
	f := startFleet(t, func(o *api.Options) { o.Images = &apitest.Images{} })
	c := newClient(t, f.Host("host-01"), "ana", apitest.Admins)
	if a := c.do("POST", "/picket.io/v1/images", "application/x-tar", "archive"); a.code != http.StatusOK || a.status.Message != "archive of 7 bytes by ana" {
		t.Errorf("%d %s", a.code, a.body)
	}
	if a := c.do("POST", "/picket.io/v1/images?size=700", "application/x-tar", "archive"); a.status.Message != "archive of 700 bytes by ana" {
		t.Errorf("%d %s", a.code, a.body)
	}
	if a := c.do("POST", "/picket.io/v1/images?size=much", "application/x-tar", "archive"); a.code != http.StatusBadRequest || !strings.Contains(a.status.Message, "parameter size") {
		t.Errorf("%d %s", a.code, a.body)
	}
	if a := c.do("POST", "/picket.io/v1/images", "application/x-tar", "{}"); a.code != http.StatusBadRequest || !strings.Contains(a.status.Message, "this is no archive") {
		t.Errorf("%d %s", a.code, a.body)
	}
}

// Every host is asked which images it has ready, and one that does not answer is named. An image at risk is one that other hosts need and do not
// have, as far as they answer.
func TestListImages(t *testing.T) {
	var isDoor atomic.Bool
	f := startFleet(t, func(o *api.Options) {
		o.Images = &apitest.Images{}
		o.Door = isDoor.Load
	})
	h := f.Host("host-01")
	for name, zone := range map[string]string{"host-02": "a", "host-03": "a", "host-09": "b"} {
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"zone": zone}}})
	}
	c := newClient(t, h, "root", apitest.Admins)
	list := func(query string) (images []whyinfo.FleetImage, warning string) {
		t.Helper()
		a := c.do("GET", "/picket.io/v1/images"+query, "", "")
		if err := json.Unmarshal([]byte(a.body), &images); err != nil {
			t.Fatal(a.code, a.body)
		}
		return images, a.header.Get("Warning")
	}
	for _, tt := range []struct {
		name   string
		on     map[string]string
		isDoor bool
		want   int
	}{
		{"host-09 does not answer", nil, true, 0},
		{"no other host is to run it", map[string]string{"zone": "c"}, true, 0},
		{"a plain host may ask nobody", map[string]string{"zone": "a"}, false, 0},
		{"nobody has it ready", map[string]string{"zone": "a"}, true, 1},
	} {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
		ds.Spec.Template.Spec.NodeSelector = tt.on
		h.Cache.Set(apitest.DaemonSets, ds)
		isDoor.Store(tt.isDoor)
		if risk, _ := list("?atRisk=true"); len(risk) != tt.want {
			t.Errorf("%s: %+v", tt.name, risk)
		}
	}
	c.do("POST", "/picket.io/v1/images/pull?image=app", "", "")
	if a := c.do("POST", "/picket.io/v1/images/ready", "", ""); a.code != http.StatusMethodNotAllowed {
		t.Errorf("%d %s", a.code, a.body)
	}
	images, warning := list("")
	if len(images) != 2 || images[0].Reference != "app" || !slices.Equal(images[0].Prepared, []string{"host-01", "host-02", "host-03"}) || !strings.Contains(warning, "host-09 cannot be reached") {
		t.Errorf("%+v, %s", images, warning)
	}
	if images, _ := list("?received=true"); len(images) != 2 || len(images[0].Received) != 0 || len(images[1].Received) != 3 || images[1].Received[0].FromHosts != 2 {
		t.Errorf("%+v", images)
	}
	if risk, _ := list("?atRisk=true"); len(risk) != 0 {
		t.Errorf("others have it ready: %+v", risk)
	}
}
