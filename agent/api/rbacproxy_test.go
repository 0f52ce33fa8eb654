package api_test

import (
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/agent/api/apitest"
)

// For each scrape, kube-rbac-proxy reviews the client's token, and then the access of that user. Its client-go sends both as protobuf.
func TestRequestsOfKubeRBACProxy(t *testing.T) {
	h := apitest.Start(t, new(podTokens).configure)
	bindShipper(h, "system:auth-delegator")
	config := h.Config(t, "")
	config.Host, config.BearerToken, config.ContentType = h.ServePods(t), "pod-proxy", "application/vnd.kubernetes.protobuf"
	client := kubernetes.NewForConfigOrDie(config)

	token := &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: "pod-prometheus"}}
	token, err := client.AuthenticationV1().TokenReviews().Create(t.Context(), token, metav1.CreateOptions{})
	if err != nil || !token.Status.Authenticated {
		t.Fatalf("%+v, %v", token, err)
	}
	user := token.Status.User
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: user.Username, UID: user.UID, Groups: user.Groups, Extra: map[string]authorizationv1.ExtraValue{},
		NonResourceAttributes: &authorizationv1.NonResourceAttributes{Verb: "get", Path: "/metrics"},
	}}
	for key, value := range user.Extra {
		review.Spec.Extra[key] = authorizationv1.ExtraValue(value)
	}
	h.Cache.Set(rbacv1.Resource("clusterrolebindings"), &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "scrape"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "scrape"},
		Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Namespace: "default", Name: "shipper"}},
	})
	for path, want := range map[string]bool{"/other": false, "/metrics": true} {
		h.Cache.Set(rbacv1.Resource("clusterroles"), &rbacv1.ClusterRole{
			ObjectMeta: metav1.ObjectMeta{Name: "scrape"}, Rules: []rbacv1.PolicyRule{{Verbs: []string{"get"}, NonResourceURLs: []string{path}}},
		})
		got, err := client.AuthorizationV1().SubjectAccessReviews().Create(t.Context(), review, metav1.CreateOptions{})
		if err != nil || got.Status.Allowed != want {
			t.Errorf("with a rule for %s: %+v, %v", path, got, err)
		}
	}
}
