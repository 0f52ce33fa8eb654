package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"github.com/containerd/containerd/v2/pkg/identifiers"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/bridge"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/runtime"
)

// Problem is one error in a configuration.
type Problem struct {
	Key  string // "node.taints[0]", "api.listen"; or "hostname", which is not in the configuration
	Text string // what is wrong, and what would be right
}

func (p Problem) String() string { return p.Key + ": " + p.Text }

// Check validates a configuration that FillIn has completed. It does not inspect the host; see CheckFiles.
func (c Config) Check() []Problem {
	var f validator
	f.checkName(c)
	f.checkNode(c.Node)
	f.checkCluster(c.Cluster)
	f.checkListen("api.listen", c.API.Listen, "127.0.0.1:9746")
	if c.API.Advertise != "" {
		f.checkPeer("api.advertise", c.API.Advertise, isDNSName, "host:port, such as host-01.lan:9746")
	}
	f.checkListen("metrics.listen", c.Metrics.Listen, "0.0.0.0:9747")
	f.checkDashboard(c.Dashboard)
	f.checkPrometheus(c.Prometheus)
	f.checkOIDC(c.OIDC)
	f.checkPodAPI(c)
	f.checkRuntime(c.Runtime)
	f.checkPaths(c)
	f.checkOneOf("log.level", c.Log.Level, "debug", "info", "warn", "error")
	f.checkOneOf("log.format", c.Log.Format, "text", "json")
	f.checkOneOf("audit.format", c.Audit.Format, "text", "json")
	f.checkPortConflicts(c)
	f.checkReachable(c)
	return f
}

// CheckFiles lists the files that this configuration needs and that the host lacks. exists reports whether there is such a file.
func (c Config) CheckFiles(exists func(path string) bool) []Problem {
	var f validator
	if len(c.Cluster.Join) > 0 && !exists(c.hostCert()) {
		f.add("api.pki", "cluster.join is set, but this host has no certificate %s: create the certificate with picket pki and copy it there, or "+
			"remove cluster.join", c.hostCert())
	}
	if keys := c.Cluster.GossipKeys; c.inFleet(exists) && keys != "" && !exists(keys) {
		why := "cluster.join is set"
		if len(c.Cluster.Join) == 0 {
			why = "this host has a fleet certificate in api.pki"
		}
		f.add("cluster.gossipKeys", why+`, but %s does not exist: copy the fleet's gossip keys there, or set cluster.gossipKeys to "" to leave gossip unencrypted`, keys)
	}
	if file := c.Audit.File; file != "" && exists(file+"/.") {
		f.add("audit.file", "%s is a directory: specify a file, such as %s", file, filepath.Join(file, "picket-audit.log"))
	}
	if path := c.Runtime.LoggerPath; path != "" && !exists(path) {
		f.add("runtime.loggerPath", "%s does not exist", path)
	}
	slices.SortStableFunc(f, func(a, b Problem) int { return strings.Compare(a.Key, b.Key) })
	return f
}

// CheckNetwork returns an error if the pod network cannot work on this host. Pods with hostNetwork are not affected.
func (c Config) CheckNetwork() error {
	c.address = c.platform().network(ClusterConfig{}).Choose() // it decides whether pods get IPv6
	r := c.runtimeConfig(nil)
	if err := r.CheckCNIReady(); err != nil {
		return fmt.Errorf("new pods without hostNetwork wait for a CNI network: %w", err)
	}
	r.PodRanges = (&bridge.Ranges{Join: func() []string { return c.Cluster.Join }}).Get
	return errors.Join(r.CheckPodCIDR(), checkPodTraffic(r))
}

func checkPodTraffic(r runtime.Config) error {
	ctx := context.Background()
	if err := cmp.Or(r.CheckKernel(ctx), r.CheckForwarding(ctx)); err != nil {
		return err
	}
	if warning := r.OpenForwarding(ctx); warning != "" {
		return errors.New(warning)
	}
	return nil
}

// CheckGossipKeys returns why the file of gossip keys cannot be used. CheckFiles reports a file that is missing.
func (c Config) CheckGossipKeys() error {
	keys := c.Cluster.GossipKeys
	if keys == "" || !file.Exists(keys) {
		return nil
	}
	if _, err := pki.ReadGossipKeys(keys); err != nil {
		return fmt.Errorf("cluster.gossipKeys: %w", err)
	}
	return nil
}

// Proxy returns the proxy through which images are pulled, or "" for none.
func (c Config) Proxy() string { return c.runtimeConfig(nil).Proxy() }

// CheckProxies returns an error if the URL of a proxy in the environment is invalid.
func (c Config) CheckProxies() error { return c.platform().Outbound(c.Runtime).Proxies().Check() }

// Snapshotter asks containerd which snapshotter this host uses. It returns "" if containerd does not answer.
func (c Config) Snapshotter() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), core.RuntimeTimeout)
	defer cancel()
	name, err := c.runtimeConfig(nil).UsedSnapshotter(ctx)
	if errors.Is(err, runtime.ErrUnavailable) {
		return "", nil
	}
	return name, err
}

type validator []Problem

func (f *validator) add(key, format string, args ...any) {
	*f = append(*f, Problem{Key: key, Text: fmt.Sprintf(format, args...)})
}

// addAll adds the errors of a Kubernetes validation function.
func (f *validator) addAll(key, value string, texts []string) {
	for _, text := range texts {
		f.add(key, "%q: %s", value, text)
	}
}

func (f *validator) checkOneOf(key, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		f.add(key, "%q is not one of %s", value, strings.Join(allowed, ", "))
	}
}

func (f *validator) checkPrometheus(p PrometheusConfig) {
	f.checkOptionalPath("prometheus.httpConfig", p.HTTPConfig)
	switch u, err := url.Parse(p.URL); {
	case p.URL == "":
	case err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https"):
		f.add("prometheus.url", "must be a URL, such as http://prometheus.lan:9090")
	case strings.Contains(p.URL, "@"): // u.User misses a password with a character such as #
		f.add("prometheus.url", "must have no credentials, because messages show the URL: move them to the file prometheus.httpConfig")
	}
}

func (f *validator) checkName(c Config) {
	switch name := c.Node.Name; {
	case name == "":
		f.add("node.name", "this host has no hostname: set this key")
	case name == c.invalidHostname:
		f.add("hostname", "%q cannot be the name of a host, which has at most %d letters, digits, '-' and '.', and a letter or digit at each end: "+
			"change the hostname with hostnamectl set-hostname, or set node.name in picketd.yaml", name, content.LabelValueMaxLength)
	default:
		f.addAll("node.name", name, nameErrors(name))
	}
}

// nameErrors returns why a host cannot have a name.
func nameErrors(name string) []string {
	errs := validation.IsDNS1123Subdomain(name)
	if len(name) > content.LabelValueMaxLength {
		errs = append(errs, fmt.Sprintf("must be no more than %d characters, because it is also the value of the label %s",
			content.LabelValueMaxLength, corev1.LabelHostname))
	}
	return errs
}

func (f *validator) checkNode(n NodeConfig) {
	for _, k := range slices.Sorted(maps.Keys(n.Labels)) {
		key := "node.labels[" + k + "]"
		f.addAll(key, k, content.IsLabelKey(k))
		f.addAll(key, n.Labels[k], content.IsLabelValue(n.Labels[k]))
		if slices.Contains(hostlabels.StandardKeys, k) {
			f.add(key, "picketd sets this label itself: remove it")
		}
	}
	f.checkTaints(n.Taints)
	for _, signal := range slices.Sorted(maps.Keys(n.PressureThresholds)) {
		if _, err := nodes.ParseThresholds(map[string]string{signal: n.PressureThresholds[signal]}); err != nil {
			f.add("node.pressureThresholds["+signal+"]", "%v", err)
		}
	}
}

func (f *validator) checkTaints(list []string) {
	var seen []corev1.Taint
	for i, text := range list {
		key := fmt.Sprintf("node.taints[%d]", i)
		t, err := hostlabels.ParseTaint(text)
		if err != nil {
			f.add(key, "%v", err)
			continue
		}
		f.addAll(key, t.Key, content.IsLabelKey(t.Key))
		f.addAll(key, t.Value, content.IsLabelValue(t.Value))
		if t.Key == corev1.TaintNodeUnschedulable {
			f.add(key, "%s is reserved: run picket cordon instead", t.Key)
		}
		if j := slices.IndexFunc(seen, func(o corev1.Taint) bool { return o.MatchTaint(&t) }); j >= 0 {
			f.add(key, "has the same key and effect as node.taints[%d]: remove one of the two taints", j)
		}
		seen = append(seen, t)
	}
}

func (f *validator) checkCluster(c ClusterConfig) {
	if c.Name != "" {
		f.addAll("cluster.name", c.Name, validation.IsDNS1123Label(c.Name))
	}
	f.checkListen("cluster.bind", c.Bind, "0.0.0.0:9745")
	if c.Advertise != "" {
		f.checkPeer("cluster.advertise", c.Advertise, func(string) bool { return false }, "IP:port, such as 10.0.0.1:9745")
	}
	for i, seed := range c.Join {
		key := fmt.Sprintf("cluster.join[%d]", i)
		if path, ok := strings.CutPrefix(seed, "file:"); ok {
			f.checkPath(key, path, "file:/etc/picket/hosts")
		} else if name, ok := strings.CutPrefix(seed, "dns+"); ok {
			f.checkPeer(key, name, isDNSName, "dns+name:port, such as dns+picket.lan:9745")
		} else {
			f.checkPeer(key, seed, isDNSName, "host:port, such as 10.0.0.1:9745")
		}
	}
	f.checkOneOf("cluster.profile", c.Profile, "lan", "wan", "local")
	if c.ReapAfter <= 0 {
		f.add("cluster.reapAfter", "%s is not a positive duration: use a value such as 72h", c.ReapAfter)
	}
}

func (f *validator) checkRuntime(r RuntimeConfig) {
	if err := identifiers.Validate(r.Namespace); err != nil {
		f.add("runtime.namespace", "%q is not a valid containerd namespace: use at most %d letters and digits, optionally separated by single . _ or "+
			"- characters", r.Namespace, 76)
	}
	if owner := map[string]string{"k8s.io": "Kubernetes", "moby": "Docker"}[r.Namespace]; owner != "" {
		f.add("runtime.namespace", "%s belongs to %s, which would treat picket's containers as its own: use picket", r.Namespace, owner)
	}
	if len(r.CNIBin) == 0 {
		f.add("runtime.cniBin", "is empty: list the directories of the CNI plugins, such as /opt/cni/bin")
	}
	for i, dir := range r.CNIBin {
		f.checkPath(fmt.Sprintf("runtime.cniBin[%d]", i), dir, "/opt/cni/bin")
	}
	f.checkPodCIDR(r.PodCIDR)
	if r.Forwarding != "" && !strings.EqualFold(r.Forwarding, forwardPods) && !strings.EqualFold(r.Forwarding, forwardAll) {
		f.add("runtime.forwarding", "%q is not supported: use %s or %s", r.Forwarding, forwardPods, forwardAll)
	}
	f.checkClusterDNS(r)
	f.checkLimits(r)
	f.checkOptionalPath("runtime.imageVerifiers", r.ImageVerifiers)
	f.checkOptionalPath("runtime.dockerConfig", r.DockerConfig)
	f.checkOptionalPath("runtime.imageCredentialProviderConfig", r.ImageCredentialProviderConfig)
	f.checkOptionalPath("runtime.imageCredentialProviderBinDir", r.ImageCredentialProviderBinDir)
	if r.ImageCredentialProviderConfig != "" && r.ImageCredentialProviderBinDir == "" {
		f.add("runtime.imageCredentialProviderBinDir", "is required with runtime.imageCredentialProviderConfig: set it to the directory of the "+
			"provider plugins")
	}
}

func (f *validator) checkClusterDNS(r RuntimeConfig) {
	const maxServers = 3 // of resolv.conf(5)
	if len(r.ClusterDNS) > maxServers {
		f.add("runtime.clusterDNS", "has %d addresses, but resolvers use at most %d: remove some", len(r.ClusterDNS), maxServers)
	}
	for i, server := range r.ClusterDNS {
		if address, err := netip.ParseAddr(server); err != nil || address.Zone() != "" || address.IsLoopback() || address.IsUnspecified() {
			f.add(fmt.Sprintf("runtime.clusterDNS[%d]", i), "%q is not an IP address that pods can reach: use an address without a port, such as 10.96.0.10", server)
		}
	}
	if r.ClusterDomain != "" && len(validation.IsDNS1123Subdomain(r.ClusterDomain)) > 0 {
		f.add("runtime.clusterDomain", "%q is not a lowercase DNS name without a final dot, such as cluster.local", r.ClusterDomain)
	}
}

// checkPodCIDR accepts one network, or an IPv4 and an IPv6 network separated by a comma.
func (f *validator) checkPodCIDR(value string) {
	families := map[bool]bool{}
	for part := range strings.SplitSeq(value, ",") {
		cidr, err := netip.ParsePrefix(part)
		switch {
		case err != nil:
			f.add("runtime.podCIDR", "%q is not a network such as 10.88.0.0/16", part)
		case families[cidr.Addr().Is4()]:
			f.add("runtime.podCIDR", "%s is a second network of the same IP family: specify at most one IPv4 and one IPv6 network", cidr)
		case cidr != cidr.Masked():
			f.add("runtime.podCIDR", "%s has host bits set: use %s", cidr, cidr.Masked())
		case cidr.Addr().BitLen()-cidr.Bits() < 3:
			f.add("runtime.podCIDR", "%s is too small: it must hold the network, bridge and broadcast addresses in addition to the pod addresses", cidr)
		}
		families[cidr.Addr().Is4()] = true
	}
}

// checkPaths refuses relative paths, because they would depend on where the agent was started.
func (f *validator) checkPaths(c Config) {
	f.checkPath("api.socket", c.API.Socket, "/run/picket/picket.sock")
	if len(c.API.Socket) > maxSocketPath {
		f.add("api.socket", "%q is %d bytes long, but a socket path is limited to %d bytes", c.API.Socket, len(c.API.Socket), maxSocketPath)
	}
	f.checkPath("api.pki", c.API.PKI, "/etc/picket/pki")
	if path, ok := strings.CutPrefix(c.Runtime.Address, "unix://"); ok {
		f.add("runtime.address", "must be a path, not a URL: use %s", path)
	} else {
		f.checkPath("runtime.address", c.Runtime.Address, "/run/containerd/containerd.sock")
	}
	f.checkPath("runtime.imagesDir", c.Runtime.ImagesDir, "/var/lib/picket/images")
	f.checkPath("runtime.hostsDir", c.Runtime.HostsDir, "/etc/containerd/certs.d")
	f.checkPath("runtime.podLogs", c.Runtime.PodLogs, "/var/log/pods")
	f.checkPath("runtime.containerLogs", c.Runtime.ContainerLogs, "/var/log/containers")
	f.checkPath("manifests", c.Manifests, "/etc/picket/manifests.d")
	f.checkOptionalPath("audit.file", c.Audit.File)
	f.checkOptionalPath("metrics.webConfig", c.Metrics.WebConfig)
	f.checkOptionalPath("cluster.gossipKeys", c.Cluster.GossipKeys)
	f.checkOptionalPath("stateKey", c.StateKey)
	f.checkOptionalPath("runtime.cniConf", c.Runtime.CNIConf)
	f.checkOptionalPath("runtime.loggerPath", c.Runtime.LoggerPath)
	f.checkOwnDirectory("dataDir", c.DataDir, "/var/lib/picket")
	f.checkOwnDirectory("runDir", c.RunDir, "/run/picket")
	if filepath.Clean(c.DataDir) == filepath.Clean(c.RunDir) {
		f.add("runDir", "must differ from dataDir: runDir is cleared at a reboot, and dataDir must persist")
	}
}

// maxSocketPath is the length of the longest path that fits into the kernel's sockaddr_un, in bytes.
const maxSocketPath = 107

func (f *validator) checkPath(key, value, example string) {
	switch {
	case !filepath.IsAbs(value):
		f.add(key, "%q is not an absolute path, such as %s", value, example)
	case strings.ContainsFunc(value, unicode.IsControl):
		f.add(key, "%q contains control characters", value)
	}
}

func (f *validator) checkOptionalPath(key, value string) {
	if value != "" {
		f.checkPath(key, value, "/etc/picket/..., or leave it empty")
	}
}

// systemDirectories must not be DataDir or runDir: the agent would make them private, or fill them with its files.
var systemDirectories = []string{
	"/", "/bin", "/boot", "/dev", "/etc", "/home", "/lib", "/lib64", "/media", "/mnt", "/opt", "/proc", "/root", "/run", "/sbin", "/srv",
	"/sys", "/tmp", "/usr", "/usr/bin", "/usr/lib", "/usr/local", "/var", "/var/cache", "/var/lib", "/var/log", "/var/run", "/var/tmp",
}

func (f *validator) checkOwnDirectory(key, value, example string) {
	f.checkPath(key, value, example)
	if slices.Contains(systemDirectories, filepath.Clean(value)) {
		f.add(key, "%s is a system directory: use a dedicated directory, such as %s", value, example)
	}
}

func (f *validator) checkDashboard(c DashboardConfig) {
	switch {
	case c.Listen != "":
		f.checkListen("dashboard.listen", c.Listen, "0.0.0.0:9748")
		if c.Proxy == "" && c.Certificate == "" {
			f.add("dashboard.proxy", "dashboard.listen needs either dashboard.proxy (the name in the reverse proxy's certificate) or "+
				"dashboard.certificate (for direct access by browsers)")
		}
	case c.Proxy != "":
		f.add("dashboard.listen", "is required with dashboard.proxy: set it to the address that the proxy connects to, such as 127.0.0.1:9748")
	case c.Certificate != "":
		f.add("dashboard.listen", "is required with dashboard.certificate: set it to the address that browsers connect to, such as 0.0.0.0:9748")
	}
	if (c.Certificate == "") != (c.Key == "") {
		f.add("dashboard.key", "set both dashboard.certificate and dashboard.key, or neither")
	}
	f.checkOptionalPath("dashboard.certificate", c.Certificate)
	f.checkOptionalPath("dashboard.key", c.Key)
}

// CheckNamed reads the files that the configuration refers to and that may change while the agent runs. It returns a warning for each entry
// that the agent cannot use.
func (c Config) CheckNamed() (warnings []string) {
	for i, seed := range c.Cluster.Join {
		if path, ok := strings.CutPrefix(seed, "file:"); ok {
			for _, err := range cluster.CheckSeedFile(path) {
				warnings = append(warnings, fmt.Sprintf("cluster.join[%d]: %v", i, err))
			}
		}
	}
	for _, err := range c.runtimeConfig(nil).CheckHosts() {
		warnings = append(warnings, fmt.Sprintf("runtime.hostsDir: %v", err))
	}
	return warnings
}

// CheckCNIConf returns why runtime.cniConf cannot be used.
func (c Config) CheckCNIConf() error { return c.runtimeConfig(nil).CheckCNIConf() }

const (
	minMTU     = 576
	minIPv6MTU = 1280
	maxMTU     = 65535
	// minLogSize keeps a log file larger than the longest record, and rejects a size whose unit was forgotten.
	minLogSize = 64 << 10
	// minUploadRate rejects a rate whose unit was forgotten.
	minUploadRate = 64 << 10
)

// checkLimits checks the sizes, counts and thresholds of the runtime. A zero value selects the default.
func (f *validator) checkLimits(r RuntimeConfig) {
	switch {
	case r.PodMTU == 0:
	case r.CNIConf != "":
		f.add("runtime.podMTU", "applies only to the built-in bridge: remove it, and set mtu in the runtime.cniConf file")
	case r.PodMTU < minMTU || r.PodMTU > maxMTU:
		f.add("runtime.podMTU", "%d is not a valid MTU: use a number from %d to %d, or 0 for the MTU of the uplink", r.PodMTU, minMTU, maxMTU)
	case r.PodMTU < minIPv6MTU && strings.Contains(r.PodCIDR, ":"):
		f.add("runtime.podMTU", "%d is too small for the IPv6 network in runtime.podCIDR: use at least %d", r.PodMTU, minIPv6MTU)
	}
	f.checkByteSize("runtime.containerLogMaxSize", r.ContainerLogMaxSize, minLogSize)
	f.checkByteSize("runtime.imageUploadRate", r.ImageUploadRate, minUploadRate)
	if r.ContainerLogMaxFiles != 0 && r.ContainerLogMaxFiles < 2 {
		f.add("runtime.containerLogMaxFiles", "%d is too few: rotation needs at least 2 files", r.ContainerLogMaxFiles)
	}
	defaults := DefaultConfig().Runtime
	high := cmp.Or(r.ImageGCHighThresholdPercent, defaults.ImageGCHighThresholdPercent)
	low := cmp.Or(r.ImageGCLowThresholdPercent, defaults.ImageGCLowThresholdPercent)
	switch {
	case high < 0 || high > 100:
		f.add("runtime.imageGCHighThresholdPercent", "%d is not a percentage: use a number from 1 to 100", high)
	case low < 0 || low >= high:
		f.add("runtime.imageGCLowThresholdPercent", "%d must be positive and below runtime.imageGCHighThresholdPercent, which is %d", low, high)
	}
	if r.ImageMinimumGCAge < 0 {
		f.add("runtime.imageMinimumGCAge", "%s is negative: use a duration such as 2m", r.ImageMinimumGCAge)
	}
}

// checkByteSize checks a quantity of bytes, which may be empty.
func (f *validator) checkByteSize(key, value string, least int64) {
	if value != "" && bytesOf(value) < least {
		f.add(key, "%q is not a size of at least %s: use a quantity such as 50Mi", value, resource.NewQuantity(least, resource.BinarySI))
	}
}

// bytesOf returns the value of a quantity such as 10Mi; 0 if it is empty or invalid.
func bytesOf(quantity string) int64 {
	q, err := resource.ParseQuantity(quantity)
	if err != nil {
		return 0
	}
	return q.Value()
}
