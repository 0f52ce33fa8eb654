package plancmd

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	goruntime "runtime"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/internal/spec/hostlabels"
)

// host has the node.labels and node.taints that the picketd.yaml of a host will have.
type host struct {
	Name   string            `json:"name"`
	Labels map[string]string `json:"labels"`
	Taints []string          `json:"taints"`
}

// hostConfig is a decoded host.
type hostConfig struct {
	labels map[string]string
	taints []corev1.Taint
}

func parseHosts(hosts []host) (map[string]hostConfig, error) {
	configs := map[string]hostConfig{}
	for i, h := range hosts {
		if _, isRepeated := configs[h.Name]; isRepeated || h.Name == "" {
			return nil, fmt.Errorf("hosts[%d].name is %q: give each host a name of its own", i, h.Name)
		}
		taints, err := hostlabels.ParseTaints(h.Taints)
		if err != nil {
			return nil, fmt.Errorf("node.taints of %s: %w", h.Name, err)
		}
		labels := maps.Clone(h.Labels)
		maps.DeleteFunc(labels, func(key, _ string) bool { return !isConfigurable(key) })
		configs[h.Name] = hostConfig{labels, taints}
	}
	return configs, nil
}

// isConfigurable reports whether a Node can get a label from its host's configuration.
func isConfigurable(key string) bool {
	isBuiltIn := slices.Contains(hostlabels.StandardKeys, key) || key == hostlabels.Ephemeral
	return !isBuiltIn && !strings.HasPrefix(key, hostlabels.RestrictedPrefix)
}

// replaces reports whether the configuration has a taint with the same key and effect.
func (c hostConfig) replaces(taint corev1.Taint) bool {
	return slices.ContainsFunc(c.taints, func(own corev1.Taint) bool { return own.MatchTaint(&taint) })
}

// nodesWith returns the Nodes as they will be, by name. A new host is assumed to have the architecture of this door.
func (s *fleet) nodesWith(hosts map[string]hostConfig) []*corev1.Node {
	all := map[string]*corev1.Node{}
	for _, node := range s.nodes {
		all[node.Name] = node
	}
	for name, config := range hosts {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: hostlabels.Standard(name, "linux", goruntime.GOARCH)}}
		if known, ok := s.unconfigured[name]; ok {
			node = known.DeepCopy()
		}
		for key, value := range config.labels {
			metav1.SetMetaDataLabel(&node.ObjectMeta, key, value)
		}
		node.Spec.Taints = append(node.Spec.Taints, config.taints...)
		all[name] = node
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *corev1.Node) int { return strings.Compare(a.Name, b.Name) })
}

func (s *fleet) fetchUnconfigured(ctx context.Context, f cmdutil.Factory, hosts map[string]hostConfig) error {
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	s.unconfigured = map[string]*corev1.Node{}
	for _, node := range s.nodes {
		config, ok := hosts[node.Name]
		if !ok {
			continue
		}
		p := prober{client.CoreV1().Nodes(), node}
		rest := node.DeepCopy()
		rest.Labels, err = p.remainingLabels(ctx, config)
		if err == nil {
			rest.Spec.Taints, err = p.remainingTaints(ctx, config)
		}
		if err != nil {
			return fmt.Errorf("cannot find out which labels and taints of %s are from its configuration: %w", node.Name, err)
		}
		s.unconfigured[node.Name] = rest
	}
	return nil
}

// prober finds out which labels and taints of a Node are from its host's configuration. The Node does not show that, but doors of all
// releases refuse to remove them, also in a dry run.
type prober struct {
	client corev1client.NodeInterface
	node   *corev1.Node
}

// remainingLabels returns the labels that are in neither the present nor the next configuration.
func (p prober) remainingLabels(ctx context.Context, next hostConfig) (map[string]string, error) {
	labels := maps.Clone(p.node.Labels)
	for key := range p.node.Labels {
		if _, isReplaced := next.labels[key]; isReplaced {
			delete(labels, key)
			continue
		}
		if !isConfigurable(key) {
			continue
		}
		isConfigured, err := p.isRefused(ctx, map[string]any{"metadata": map[string]any{"labels": map[string]any{key: nil}}})
		if err != nil {
			return nil, err
		}
		if isConfigured {
			delete(labels, key)
		}
	}
	return labels, nil
}

// remainingTaints returns the taints that are in neither the present nor the next configuration.
func (p prober) remainingTaints(ctx context.Context, next hostConfig) (taints []corev1.Taint, _ error) {
	all := p.node.Spec.Taints
	for i, taint := range all {
		if next.replaces(taint) {
			continue
		}
		isConfigured, err := p.isRefused(ctx, map[string]any{"spec": map[string]any{"taints": slices.Concat(all[:i], all[i+1:])}})
		if err != nil {
			return nil, err
		}
		if !isConfigured {
			taints = append(taints, taint)
		}
	}
	return taints, nil
}

// isRefused reports whether the door forbids a patch. It is an error if the door forbids an empty patch too.
func (p prober) isRefused(ctx context.Context, patch map[string]any) (bool, error) {
	err := p.dryRun(ctx, patch)
	if apierrors.IsForbidden(err) {
		return true, p.dryRun(ctx, map[string]any{})
	}
	return false, err
}

func (p prober) dryRun(ctx context.Context, patch map[string]any) error {
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	_, err = p.client.Patch(ctx, p.node.Name, types.MergePatchType, body, metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
	return err
}
