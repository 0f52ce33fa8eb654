package lab

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	k8slabels "k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/pki"
)

// The default ports of picketd, which every host uses.
const (
	portGossip  = 9745
	portAPI     = 9746
	portMetrics = 9747
)

const (
	fleetName = "lab"
	// seedCount is the number of hosts in cluster.join.
	seedCount = 3
)

// endpoint returns the host's address with a port.
func (h *Host) endpoint(port uint16) string { return netip.AddrPortFrom(h.Address, port).String() }

// provision writes the host's certificates and configuration.
func (h *Host) provision() error {
	if !h.isStandalone() {
		if err := h.Certify(nil); err != nil {
			return err
		}
	}
	kubeconfig := pki.Kubeconfig("https://"+h.endpoint(portAPI), h.lab.Authority.TrustedPEM(), h.lab.admin, fleetName, "admin")
	if err := pki.WriteSecret(h.Kubeconfig, kubeconfig, false); err != nil {
		return err
	}
	for _, dir := range []string{h.ManifestsDir(), h.ImagesDir(), h.runDir()} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	return h.Configure(nil)
}

func (h *Host) isStandalone() bool {
	return h.lab.options.Standalone != nil && h.lab.options.Standalone(h.index)
}

// JoinTokenFile returns the path of the file from which the agent reads a join token.
func (h *Host) JoinTokenFile() string { return filepath.Join(h.Dir, "join-token") }

// Certify gives the host a new certificate, and the fleet's ca.crt and gossip keys. change may edit the request; nil leaves it as it is.
func (h *Host) Certify(change func(*pki.Host)) error {
	if h.lab.lock == nil {
		return errForeign
	}
	request := pki.Host{Node: h.Name, Addresses: []string{h.Address.String()}, Door: h.lab.options.NoDoor == nil || !h.lab.options.NoDoor(h.index)}
	if change != nil {
		change(&request)
	}
	pair, err := h.lab.Authority.IssueHost(request, time.Now())
	if err != nil {
		return err
	}
	return pki.HostKit{CA: h.lab.Authority.TrustedPEM(), Pair: pair, Gossip: h.lab.gossip}.Write(h.PKIDir(), true)
}

// PKIDir returns the directory of the host's certificates and gossip keys.
func (h *Host) PKIDir() string { return filepath.Join(h.Dir, "pki") }

// ManifestsDir returns the directory from which the agent reads manifests.
func (h *Host) ManifestsDir() string { return filepath.Join(h.Dir, "manifests.d") }

// ImagesDir returns the directory from which the agent imports image archives.
func (h *Host) ImagesDir() string { return filepath.Join(h.Dir, "images") }

// DataDir returns the directory of the agent's state.
func (h *Host) DataDir() string { return filepath.Join(h.Dir, "data") }

// Configure writes picketd.yaml, with all of the agent's state in the host's directory. change edits it after Options.Config, with the same
// keys; nil restores the file that the host was created with.
func (h *Host) Configure(change func(config map[string]any)) error {
	config := h.defaultConfig()
	if h.isStandalone() {
		for _, key := range []string{"cluster.name", "cluster.join", "cluster.bind", "api.listen"} {
			delete(config, key)
		}
	}
	if h.lab.options.Uplink {
		delete(config, "cluster.bind")
		delete(config, "api.listen")
	}
	if h.lab.options.Config != nil {
		h.lab.options.Config(h.index, config)
	}
	if change != nil {
		change(config)
	}
	sections := make(map[string]any)
	for key, value := range config {
		section, name, nested := strings.Cut(key, ".")
		if !nested {
			sections[section] = value
			continue
		}
		inner, ok := sections[section].(map[string]any)
		if !ok {
			inner = make(map[string]any)
			sections[section] = inner
		}
		inner[name] = value
	}
	text, err := yaml.Marshal(sections)
	if err != nil {
		return fmt.Errorf("cannot write the configuration: %w", err)
	}
	return os.WriteFile(h.ConfigFile(), text, 0o600)
}

func (h *Host) defaultConfig() map[string]any {
	profile := h.lab.options.Profile
	profile = cmp.Or(profile, "lan")
	var join []string
	for _, other := range h.lab.Hosts[:min(seedCount, len(h.lab.Hosts))] {
		join = append(join, other.endpoint(portGossip))
	}
	labels := defaultLabels
	if h.lab.options.Labels != nil {
		labels = h.lab.options.Labels
	}
	return map[string]any{
		"node.name": h.Name, "node.labels": labels(h.index),
		"cluster.name": fleetName, "cluster.bind": h.endpoint(portGossip), "cluster.join": join, "cluster.profile": profile,
		"cluster.gossipKeys": filepath.Join(h.PKIDir(), pki.FileGossipKeys),
		"api.listen":         h.endpoint(portAPI), "api.socket": h.Socket, "api.pki": h.PKIDir(),
		"metrics.listen":        h.endpoint(portMetrics),
		"runtime.address":       filepath.Join(h.containerdDir(), "c.sock"),
		"runtime.namespace":     h.containerdNamespace(),
		"runtime.imagesDir":     h.ImagesDir(),
		"runtime.hostsDir":      h.lab.imageHosts(),
		"runtime.podCIDR":       h.podRange(),
		"runtime.podLogs":       filepath.Join(h.Dir, "logs", "pods"),
		"runtime.containerLogs": filepath.Join(h.Dir, "logs", "containers"),
		"manifests":             h.ManifestsDir(),
		"dataDir":               h.DataDir(),
		"runDir":                h.runDir(),
	}
}

// PressureThresholds are for hosts that share the machine's disk, of which less than the default 15 % may be free.
var PressureThresholds = map[string]string{"nodefs.available": "2%", "imagefs.available": "2%"}

// thresholdsVariable passes PressureThresholds in the environment, because the first releases refuse that key in their file.
func thresholdsVariable() string {
	return "PICKET_NODE_PRESSURETHRESHOLDS=" + k8slabels.Set(PressureThresholds).String()
}

func (h *Host) podRange() string { return fmt.Sprintf("10.214.%d.0/24", h.index) }

// containerdNamespace is unique to the host, because runc stores its state under this name outside the lab's directory.
func (h *Host) containerdNamespace() string {
	return fmt.Sprintf("picket-lab-%d-%d", h.Address.As4()[2], h.index+1)
}

func defaultLabels(i int) map[string]string {
	labels := map[string]string{"topology.kubernetes.io/zone": string(rune('a' + i%3))}
	if i%2 == 0 {
		labels["disktype"] = "ssd"
	}
	return labels
}
