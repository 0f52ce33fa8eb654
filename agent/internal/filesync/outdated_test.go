package filesync

import (
	"fmt"
	"testing"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

func TestWhetherAFileIsApplied(t *testing.T) {
	const key = "ConfigMap/default/web"
	configMap := func(data string) []byte {
		return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"namespace":"default","name":"web"},"data":{%s}}`, data)
	}
	stored := func(data string) cluster.Object {
		return cluster.Object{Key: key, Body: fmt.Appendf(nil, `{"object":%s}`, configMap(data))}
	}
	file, err := manifest.Decode("web.yaml", configMap(`"a":"1"`))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what   string
		stored cluster.Object
		want   bool
	}{
		{"the same content, created by hand", stored(`"a":"1"`), true},
		{"a user has added a key", stored(`"a":"1","b":"2"`), true},
		{"a user has changed the file's key", stored(`"a":"2"`), false},
		{"a user has removed the file's key", stored(""), false},
		{"the object is deleted", cluster.Object{Key: key, Deleted: true}, false},
		{"this host lacks the content", cluster.Object{Key: key, Withheld: true}, true},
	} {
		if got := isApplied(c.stored, file.Objects[0]); got != c.want {
			t.Errorf("%s: got %t, want %t", c.what, got, c.want)
		}
	}
}
