package manifest

import (
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
)

func TestWarnsOfWhatAccountsAndBindingsDoNotDo(t *testing.T) {
	subjects := []rbacv1.Subject{{Kind: "ServiceAccount", Name: "web"}, {Kind: "Group", Name: "system:serviceaccounts"}, {Kind: "User", Name: "ana"}}
	for _, c := range []struct {
		object Object
		field  string
	}{
		{&rbacv1.RoleBinding{Subjects: subjects}, "subjects[2]"},
		{&rbacv1.ClusterRoleBinding{Subjects: subjects}, "subjects[2]"},
	} {
		if got := Warnings(c.object); len(got) != 1 || got[0].Field != c.field {
			t.Errorf("%T: got %v, want one warning about %s", c.object, got, c.field)
		}
	}
}
