package compactor

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

func TestWhichTombstonesAreCompacted(t *testing.T) {
	const key = "ConfigMap/default/web"
	writtenBy := func(author string) []objects.Content {
		return append(objects.HistoryOf(cluster.Object{}).Before(objects.HashesOf(&corev1.ConfigMap{}), author), objects.Content{1})
	}
	for _, c := range []struct {
		what   string
		object cluster.Object
		want   bool
	}{
		{"applied by hand", cluster.Object{Key: key, Deleted: true, Past: writtenBy("kubectl")}, true},
		{"from a file", cluster.Object{Key: key, Deleted: true, Past: writtenBy(objects.FileAuthor + "web.yaml")}, false},
		{"from a release without marks", cluster.Object{Key: key, Deleted: true, Past: []objects.Content{{1}}}, false},
		{"with a history that this host lacks", cluster.Object{Key: key, Deleted: true, Withheld: true}, false},
		{"not deleted", cluster.Object{Key: key}, false},
		{"a Node", cluster.Object{Key: objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: "a"}), Deleted: true}, false},
		{"a host report", cluster.Object{Key: nodes.Key("a"), Deleted: true}, false},
	} {
		if got := isCompactable(c.object); got != c.want {
			t.Errorf("%s: got %t, want %t", c.what, got, c.want)
		}
	}
}
