package podapi

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/golang-jwt/jwt/v5"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/spec/podspec"
)

// apiAudience is the issuer of all tokens, and the audience of those for the API. It is Kubernetes' usual value.
const apiAudience = "https://kubernetes.default.svc.cluster.local"

// claims have the layout of Kubernetes' bound tokens, which some clients read. They have no times: a token is valid while its pod runs.
type claims struct {
	jwt.RegisteredClaims
	Binding binding `json:"kubernetes.io"`
}

type binding struct {
	Namespace      string    `json:"namespace"`
	Node           reference `json:"node"`
	Pod            reference `json:"pod"`
	ServiceAccount reference `json:"serviceaccount"`
}

type reference struct {
	Name string    `json:"name"`
	UID  types.UID `json:"uid,omitempty"`
}

// Token returns a pod's token for an audience; "" is the API. Only this host verifies tokens, so an HMAC signs them. The result is
// therefore always the same, and the volume that has it never changes.
func (i *Issuer) Token(p *corev1.Pod, audience string) (string, error) {
	k := i.keys.Load()
	if k == nil {
		return "", errNoKeys
	}
	account := podspec.Account(&p.Spec)
	return jwt.NewWithClaims(jwt.SigningMethodHS256, claims{
		RegisteredClaims: jwt.RegisteredClaims{
			Issuer: apiAudience, Subject: "system:serviceaccount:" + p.Namespace + ":" + account, Audience: jwt.ClaimStrings{cmp.Or(audience, apiAudience)},
		},
		Binding: binding{Namespace: p.Namespace, Node: reference{Name: i.node}, Pod: reference{p.Name, p.UID}, ServiceAccount: reference{Name: account}},
	}).SignedString(k.token)
}

// Verify implements api.Options.PodToken.
func (i *Issuer) Verify(token string, audiences []string) (*corev1.Pod, []string, error) {
	k := i.keys.Load()
	if k == nil {
		return nil, nil, errNoKeys
	}
	var c claims
	key := func(*jwt.Token) (any, error) { return k.token, nil }
	if _, err := jwt.ParseWithClaims(token, &c, key, jwt.WithValidMethods([]string{jwt.SigningMethodHS256.Alg()}), jwt.WithStrictDecoding()); err != nil {
		return nil, nil, fmt.Errorf("host %s has not issued this token: %w", i.node, err)
	}
	if len(audiences) == 0 {
		audiences = []string{apiAudience}
	}
	matched := slices.DeleteFunc(slices.Clone(audiences), func(a string) bool { return !slices.Contains(c.Audience, a) })
	if len(matched) == 0 {
		return nil, nil, fmt.Errorf("the token is for the audiences %q, not for %q", []string(c.Audience), audiences)
	}
	o, _ := i.cache.Get(pods.Resource, c.Binding.Namespace, c.Binding.Pod.Name)
	p, ok := o.(*corev1.Pod)
	if !ok || p.UID != c.Binding.Pod.UID || p.Spec.NodeName != i.node || pods.IsFinished(p) {
		return nil, nil, fmt.Errorf("the token's pod %s/%s no longer runs on host %s", c.Binding.Namespace, c.Binding.Pod.Name, i.node)
	}
	return p, matched, nil
}
