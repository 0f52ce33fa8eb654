package objects

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/picketd/picket/cluster"
)

type storedByKey map[string]cluster.Object

func (s storedByKey) Get(key string) (cluster.Object, bool) { o, ok := s[key]; return o, ok }

func TestWrittenReadsLikeRead(t *testing.T) {
	version := func(label string) cluster.Object {
		const text = `{"object": {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "web", "labels": {"a": %q}}}, "revisions": [{"revision": 1}]}`
		return cluster.Object{Key: "DaemonSet/default/web", Body: fmt.Appendf(nil, text, label), Birth: 2, Version: cluster.Version{Generation: 7}}
	}
	written, other, c := version("written"), version("other"), Written{}
	if err := c.Add(cluster.Write{Key: written.Key, Body: written.Body}); err != nil {
		t.Fatal(err)
	}
	for _, o := range []cluster.Object{written, other, written} {
		want, wantBody, _ := Read(o)
		got, body, err := c.Read(o)
		if err != nil || !reflect.DeepEqual(got, want) || !reflect.DeepEqual(body, wantBody) {
			t.Fatalf("got %v with %v, want %v: %v", got, body, want, err)
		}
		got.GetLabels()["a"], body.Revisions[0].Revision = "changed by the caller", 9
	}
	if c.Prune(storedByKey{written.Key: written}); !c.Has(written) {
		t.Error("a stored write is forgotten")
	}
	if c.Prune(storedByKey{written.Key: other}); len(c) > 0 {
		t.Error("a replaced write stays")
	}
}

func TestARestoredBodyMayHaveUnknownFields(t *testing.T) {
	body := []byte(`{"object": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "conf"}, "laterField": 1}}`)
	o, c := cluster.Object{Key: "ConfigMap/default/conf", Body: body}, Written{}
	if err := c.Add(cluster.Write{Key: o.Key, Body: body, Version: &cluster.Version{Generation: 3}}); err != nil || c.Has(o) {
		t.Errorf("the next edit would not look for unknown fields: %v", err)
	}
}
