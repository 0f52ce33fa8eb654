package registry

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRestoredRevisionsComeFirst(t *testing.T) {
	parse := func(text string) (list []*appsv1.ControllerRevision) { // "a1" is revision a with number 1
		for field := range strings.FieldsSeq(text) {
			list = append(list, &appsv1.ControllerRevision{ObjectMeta: metav1.ObjectMeta{Name: field[:1]}, Revision: int64(field[1] - '0')})
		}
		return list
	}
	for _, c := range []struct{ own, restored, want string }{
		{"a1", "", "a1"},
		{"c1 d2", "a1 b2", "a1 b2 c3 d4"},
		{"c7", "a1", "a1 c7"},
		{"a1", "a1 b2", "b2 a3"},
	} {
		var got []string
		for _, r := range withEarlier(parse(c.own), parse(c.restored)) {
			got = append(got, fmt.Sprint(r.Name, r.Revision))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q after %q: got %v, want [%s]", c.own, c.restored, got, c.want)
		}
	}
}
