package api_test

import (
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
)

func TestProfilesThroughADoor(t *testing.T) {
	door := startFleet(t, func(o *api.Options) { o.Diagnostics = &api.Diagnostics{} }).Host("host-01")
	door.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-03"}})
	c := &client{t: t, url: "http://picket", http: socketClient(t, door.Socket)}
	for path, code := range map[string]int{
		"heap": http.StatusOK, "goroutines": http.StatusOK, "cpu?seconds=61": http.StatusBadRequest, "log": http.StatusNotImplemented, "cmdline": http.StatusNotFound,
	} {
		if a := c.do("GET", "/picket.io/v1/nodes/host-03/"+path, "application/json", "{}"); a.code != code || a.body == "" {
			t.Errorf("%s: %d %.200q", path, a.code, a.body)
		}
	}
}
