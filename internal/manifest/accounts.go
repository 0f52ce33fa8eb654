package manifest

import (
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// subjectWarnings returns a warning for each subject of a binding that matches no service account.
func subjectWarnings(binding Object, subjects []rbacv1.Subject) []Warning {
	d := linter{ref: RefOf(binding)}
	for i, s := range subjects {
		if s.Kind != rbacv1.ServiceAccountKind && !strings.HasPrefix(s.Name, "system:serviceaccount") && s.Name != "system:authenticated" {
			d.warn(field.NewPath("subjects").Index(i), "bindings apply only to service accounts: the role of a user is set in the user's certificate")
		}
	}
	return d.warnings
}
