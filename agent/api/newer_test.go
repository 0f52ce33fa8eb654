package api_test

import (
	"context"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

// An object with fields that a host does not know is changed by one that knows them, in the name of the user; without such a host it stays.
func TestChangeThroughANewerHost(t *testing.T) {
	refusal := &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusServiceUnavailable, Reason: metav1.StatusReasonServiceUnavailable, Message: "install v9",
	}}
	hosts := []string{"host-03", "host-02"}
	f := startFleet(t, func(o *api.Options) {
		o.Newer = func(_ context.Context, gr schema.GroupResource, _, name string) (*api.Newer, error) {
			if gr != apitest.ConfigMaps || name != "newer" || o.NodeName == "host-02" {
				return nil, nil
			}
			return &api.Newer{Hosts: hosts, Refusal: refusal}, nil
		}
	})
	for _, node := range []string{"host-01", "host-02", "host-03"} {
		f.Host(node).Cache.Set(apitest.ConfigMaps, &corev1.ConfigMap{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, ObjectMeta: metav1.ObjectMeta{Name: "newer", Namespace: "default", UID: "u"},
		})
	}
	newer := f.Host("host-02")
	newer.Backend.OnWrite = func(w cache.Write) error { // host-01 receives the write
		f.Host("host-01").Cache.Set(apitest.ConfigMaps, w.Object.DeepCopyObject().(cache.Object))
		return nil
	}
	k := f.Host("host-01").Kubectl(t, "alice", apitest.Admins)
	if r := k.Try("", "label", "configmap", "newer", "team=a"); r.Code != 0 {
		t.Fatalf("exit %d: %s", r.Code, r.Err)
	}
	writes := newer.Backend.Writes()
	if len(writes) != 1 || writes[0].Author != "alice" || writes[0].Object.GetLabels()["team"] != "a" {
		t.Errorf("%+v", writes)
	}
	f.Cut("host-02")
	if r := k.Try("", "label", "configmap", "newer", "team=b", "--overwrite"); r.Code == 0 || !strings.Contains(r.Err, "install v9") {
		t.Errorf("exit %d: %s", r.Code, r.Err)
	}
	if len(f.Host("host-01").Backend.Writes())+len(f.Host("host-03").Backend.Writes()) > 0 {
		t.Error("a host that does not know the fields wrote")
	}
}
