package agent

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/internal/trust/sso"
	"github.com/picketd/picket/agent/internal/workload/promql"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/hostlabels"
	"github.com/picketd/picket/runtime"
)

// Config is the agent's whole configuration, in the structure of /etc/picket/picketd.yaml. The yaml tags are its keys; the help tags
// describe them on the command line. DefaultConfig and FillIn set the defaults; Check and CheckFiles validate it.
type Config struct {
	Node      NodeConfig      `yaml:"node"`
	Cluster   ClusterConfig   `yaml:"cluster"`
	API       APIConfig       `yaml:"api"`
	PodAPI    PodAPIConfig    `yaml:"podAPI"`
	Metrics   MetricsConfig   `yaml:"metrics"`
	Dashboard DashboardConfig `yaml:"dashboard"`
	Runtime   RuntimeConfig   `yaml:"runtime"`
	Manifests string          `yaml:"manifests" help:"directory of manifests to apply: *.yaml, *.yml, *.json"`
	DataDir   string          `yaml:"dataDir" help:"directory of the agent's state; it holds this host's Secrets and keys, so only root may read it"`
	StateKey  string          `yaml:"stateKey" help:"file with the key that encrypts Secrets in dataDir, unless systemd has a credential state.key (default state.key beside the directory api.pki, generated at the first start)"`
	RunDir    string          `yaml:"runDir" help:"directory of files that last only until a reboot, such as sockets and the pods' namespaces"`
	Log       LogConfig       `yaml:"log"`
	Audit     AuditConfig     `yaml:"audit"`

	Prometheus PrometheusConfig `yaml:"prometheus"`
	OIDC       OIDCConfig       `yaml:"oidc"`

	ManifestsRecursive bool `yaml:"manifestsRecursive" help:"also apply the manifests in subdirectories of manifests"`
	ManifestsPrune     bool `yaml:"manifestsPrune" help:"on a door: delete the objects that are in no manifest file any more, as picket prune does"`

	// File is the path of the file that this configuration comes from, for messages; "" if there is none.
	File string `yaml:"-"`
	// Text is the content of the file. The agent saves it for a start without the file, see LastConfig.
	Text []byte `yaml:"-"`
	// Ignored lists the keys of the file that this release does not know; "" if there are none.
	Ignored string `yaml:"-"`
	// Version is the build's version, shown by kubectl get nodes and in metrics.
	Version string `yaml:"-"`
	// Logger receives the agent's log; never nil.
	Logger *slog.Logger `yaml:"-"`
	// Reread returns the configuration that a restart would load if the files for which assumed is true existed. The agent checks it
	// before the host enters a fleet. If it is nil, the present configuration is checked.
	Reread func(assumed func(path string) bool) (Config, error) `yaml:"-"`
	// StoredLog has the lines that Logger has written, for picket logs node/NAME. It may be nil.
	StoredLog api.AgentLog `yaml:"-"`

	address hostaddress.Choice `yaml:"-"` // at which other hosts reach this host; set by NewOn
	runsOn  *Platform          `yaml:"-"` // set by NewOn; see Config.platform
	// otherRelease makes the agent behave like a release that supports another fleet level; nil except in tests.
	otherRelease *uint `yaml:"-"`
	// configuredFleet is cluster.name as it was configured. OpenStateFile sets it, and puts the name that is in effect into Cluster.Name.
	configuredFleet string `yaml:"-"`
	// invalidHostname is the hostname if FillIn has used it for node.name, and no host can have that name.
	invalidHostname string `yaml:"-"`
	// machine replaces the machine that a Job reboots; nil except in tests.
	machine reboot.Machine `yaml:"-"`
}

// NodeConfig describes this host.
type NodeConfig struct {
	Name   string            `yaml:"name" help:"name of this host in the fleet (default the hostname in lowercase or, once picketd has run with a certificate, the name in that certificate)"`
	Labels map[string]string `yaml:"labels" help:"labels of this host, as key=value"`
	Taints []string          `yaml:"taints" help:"taints of this host, as key=value:Effect or key:Effect"`

	PressureThresholds map[string]string `yaml:"pressureThresholds" help:"thresholds of the pressure conditions, as signal=quantity or signal=percentage, like a kubelet's evictionHard"`
}

// ClusterConfig is for gossip between hosts.
type ClusterConfig struct {
	Name       string        `yaml:"name" help:"name of the fleet; the state in dataDir belongs to it (default the name in the certificates; a host that is in a fleet keeps its name)"`
	Bind       string        `yaml:"bind" help:"IP:port for gossip, tcp and udp (default 0.0.0.0:9745, or 127.0.0.1:9745 with neither cluster.join nor a host.crt)"`
	Advertise  string        `yaml:"advertise" help:"IP:port to which other hosts send gossip for this host (default the source address of the route to the first host in cluster.join)"`
	Join       []string      `yaml:"join" help:"hosts to join, as host:port, dns+name:port or file:/path of a list (default the file seeds in api.pki, which picket join writes)"`
	Profile    string        `yaml:"profile" help:"type of network between the hosts: lan, wan, or local if all agents run on one machine"`
	GossipKeys string        `yaml:"gossipKeys" help:"file with the keys that encrypt gossip; empty: gossip is not encrypted"`
	ReapAfter  time.Duration `yaml:"reapAfter" help:"how long a host may be unreachable before it no longer counts as a member"`
}

// APIConfig sets the addresses of the Kubernetes-compatible API and the certificates it uses.
type APIConfig struct {
	Listen    string `yaml:"listen" help:"IP:port of the API (default 0.0.0.0:9746, or 127.0.0.1:9746 with neither cluster.join nor a host.crt)"`
	Advertise string `yaml:"advertise" help:"host:port at which other hosts and users reach the API (default the source address of the route to the first host in cluster.join)"`
	Socket    string `yaml:"socket" help:"unix socket of the API; anyone who can open it has the role admin (default picket.sock in runDir)"`
	PKI       string `yaml:"pki" help:"directory of this host's certificates"`
}

// DefaultPodAPIAddress is picketd's default for podAPI.address. DefaultConfig leaves the key empty, so that a program that embeds an agent
// changes the host's routes and firewall for it, and takes port 10250, only on request.
const DefaultPodAPIAddress = podapi.DefaultAddress

// PodAPIConfig sets how the pods of this host reach its API.
type PodAPIConfig struct {
	Address string `yaml:"address" help:"unused IPv4 address at which this host serves its API to its pods; empty: pods get no token and no address"`
}

// MetricsConfig sets the address of /metrics, /healthz and /readyz, and who may read them.
type MetricsConfig struct {
	Listen    string `yaml:"listen" help:"IP:port of /metrics, /healthz and /readyz"`
	WebConfig string `yaml:"webConfig" help:"file with TLS and users for metrics.listen, as Prometheus' --web.config.file; empty: plain HTTP without authentication"`
}

// PrometheusConfig sets where a door runs the queries of the annotation picket.io/wave-check.
type PrometheusConfig struct {
	URL        string `yaml:"url" help:"on a door: address of Prometheus for picket.io/wave-check, such as http://prometheus.lan:9090"`
	HTTPConfig string `yaml:"httpConfig" help:"file with TLS and credentials for prometheus.url, as Prometheus' http_config"`
}

func (c Config) prometheus() promql.Client {
	p := c.platform()
	return promql.Client{Host: c.Node.Name, URL: c.Prometheus.URL, HTTPConfig: c.Prometheus.HTTPConfig, Dial: p.Dial, Outbound: p.Outbound(c.Runtime)}
}

// OIDCConfig sets whose ID tokens a door accepts.
type OIDCConfig struct {
	Issuers []sso.Issuer `yaml:"issuers" help:"on a door: issuers of OpenID Connect whose tokens are accepted, with the rules for roles, in YAML"`
}

// DashboardConfig sets how a reverse proxy, and browsers with a user's certificate, reach the dashboard that this host serves.
type DashboardConfig struct {
	Listen      string `yaml:"listen" help:"IP:port of the dashboard for a reverse proxy or browsers; empty: no dashboard is served"`
	Proxy       string `yaml:"proxy" help:"name in the client certificate of the reverse proxy, which identifies the user in X-Remote-User and X-Remote-Group"`
	Certificate string `yaml:"certificate" help:"file with a server certificate that browsers trust; empty: browsers cannot connect without a proxy"`
	Key         string `yaml:"key" help:"file with the key of dashboard.certificate"`
}

// RuntimeConfig sets how to reach containerd, and the files and directories for containers.
type RuntimeConfig struct {
	Address       string   `yaml:"address" help:"containerd's socket"`
	Namespace     string   `yaml:"namespace" help:"containerd namespace of picket's containers"`
	Snapshotter   string   `yaml:"snapshotter" help:"containerd's snapshotter for images and containers (default the snapshotter of its CRI plugin, otherwise the first that works)"`
	ImagesDir     string   `yaml:"imagesDir" help:"directory of image archives to import (default images in dataDir)"`
	HostsDir      string   `yaml:"hostsDir" help:"directory of registries' hosts.toml files"`
	CNIBin        []string `yaml:"cniBin" help:"directories of CNI plugins"`
	CNIConf       string   `yaml:"cniConf" help:"CNI configuration file or directory of the pod network, which may appear later (default a built-in bridge on runtime.podCIDR)"`
	PodCIDR       string   `yaml:"podCIDR" help:"network of the pods on the built-in bridge; for IPv4 and IPv6, two networks separated by a comma"`
	PodLogs       string   `yaml:"podLogs" help:"directory of the containers' logs (default /var/log/pods, or /var/log/picket/pods beside a kubelet)"`
	ContainerLogs string   `yaml:"containerLogs" help:"directory of links to the containers' logs"`
	LoggerPath    string   `yaml:"loggerPath" help:"path of picket-logger (default in the directory of picketd, otherwise in $PATH)"`

	Forwarding string `yaml:"forwarding" help:"which packets a host forwards that did not forward before its first pod: Pods or All"`

	PodMTU            int  `yaml:"podMTU" help:"MTU of the pods on the built-in bridge; 0: the MTU of the host's uplink"`
	SkipFirewallCheck bool `yaml:"skipFirewallCheck" help:"do not test whether the firewall forwards the pods' traffic and lets them reach the API"`

	ClusterDNS    []string `yaml:"clusterDNS" help:"IP addresses of the DNS servers for pods with dnsPolicy ClusterFirst; empty: pods use the host's DNS servers"`
	ClusterDomain string   `yaml:"clusterDomain" help:"DNS domain of Services and pods"`

	ContainerLogMaxSize  string `yaml:"containerLogMaxSize" help:"size at which a container's log file is rotated"`
	ContainerLogMaxFiles int    `yaml:"containerLogMaxFiles" help:"number of log files kept for a container, including the current one"`

	ImageGCHighThresholdPercent int           `yaml:"imageGCHighThresholdPercent" help:"disk usage at which unused images are removed; 100: only for a pull that lacks space"`
	ImageGCLowThresholdPercent  int           `yaml:"imageGCLowThresholdPercent" help:"disk usage at which the removal of unused images stops"`
	ImageMinimumGCAge           time.Duration `yaml:"imageMinimumGCAge" help:"minimum age of an unused image before it is removed"`
	ImageUploadRate             string        `yaml:"imageUploadRate" help:"bytes per second at which this host sends images to other hosts, such as 50Mi (default half the speed of its network interface)"`

	DockerConfig                  string `yaml:"dockerConfig" help:"Docker's config.json with registry logins (default the first that a kubelet would find)"`
	ImageCredentialProviderConfig string `yaml:"imageCredentialProviderConfig" help:"a kubelet's CredentialProviderConfig; empty: no credential providers are used"`
	ImageCredentialProviderBinDir string `yaml:"imageCredentialProviderBinDir" help:"directory of the programs that runtime.imageCredentialProviderConfig lists"`

	ImageVerifiers string `yaml:"imageVerifiers" help:"directory of programs that must accept an image before its first use, as containerd's bindir verifiers"`
}

// LogConfig is the agent's own log.
type LogConfig struct {
	Level  string `yaml:"level" help:"lowest level that is logged: debug, info, warn or error"`
	Format string `yaml:"format" help:"format of the log: text or json"`
}

// AuditConfig configures the audit log, which records changes and reads of Secrets.
type AuditConfig struct {
	File   string `yaml:"file" help:"file for the audit log; empty: it is part of the agent's own log, regardless of log.level"`
	Format string `yaml:"format" help:"format of audit.file: text or json"`
}

// These are the values of runtime.forwarding.
const (
	forwardPods = "Pods"
	forwardAll  = "All"
)

// defaultPodCIDR is the default of runtime.podCIDR. On a host without IPv4, podCIDR6 is added to it.
const (
	defaultPodCIDR = "10.88.0.0/16"
	podCIDR6       = "fd00:88::/64"
)

// podCIDR returns the networks of the built-in bridge. Without IPv6, the pods of a host that has no IPv4 could reach only that host.
func (c Config) podCIDR() string {
	if c.Runtime.PodCIDR == defaultPodCIDR && c.address.OnlyIPv6 {
		return defaultPodCIDR + "," + podCIDR6
	}
	return c.Runtime.PodCIDR
}

// DefaultConfig returns the static defaults. A key that is empty here is empty by default, or FillIn sets it.
func DefaultConfig() Config {
	return Config{
		Cluster: ClusterConfig{Profile: "lan", GossipKeys: "/etc/picket/pki/gossip.keys", ReapAfter: 72 * time.Hour},
		API:     APIConfig{PKI: "/etc/picket/pki"},
		Metrics: MetricsConfig{Listen: fmt.Sprint("0.0.0.0:", wellknown.MetricsPort)},
		Runtime: RuntimeConfig{
			Address: "/run/containerd/containerd.sock", Namespace: "picket", HostsDir: "/etc/containerd/certs.d",
			CNIBin: []string{"/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"}, PodCIDR: defaultPodCIDR, ContainerLogs: "/var/log/containers",
			ContainerLogMaxSize: "10Mi", ContainerLogMaxFiles: 5, ClusterDomain: pod.DefaultClusterDomain, Forwarding: forwardPods,
			ImageGCHighThresholdPercent: 85, ImageGCLowThresholdPercent: 80, ImageMinimumGCAge: 2 * time.Minute,
		},
		Manifests: "/etc/picket/manifests.d",
		DataDir:   "/var/lib/picket",
		RunDir:    "/run/picket",
		Log:       LogConfig{Level: "info", Format: "text"},
		Audit:     AuditConfig{Format: "text"},
	}
}

// kubeletState is a file that every kubelet writes, and no other program.
const kubeletState = "/var/lib/kubelet/cpu_manager_state"

// FillIn sets empty keys to the defaults that depend on other keys and on the host: its hostname, and which files exist there. The
// warnings are about defaults that a user would not expect.
func (c *Config) FillIn(hostname string, exists func(path string) bool) (warnings []string) {
	if c.Node.Name == "" {
		c.Node.Name = c.defaultNodeName(strings.ToLower(hostname), exists)
		if len(nameErrors(c.Node.Name)) > 0 {
			c.invalidHostname = strings.ToLower(hostname)
		}
	}
	c.API.Socket = cmp.Or(c.API.Socket, filepath.Join(c.RunDir, "picket.sock"))
	c.Runtime.ImagesDir = cmp.Or(c.Runtime.ImagesDir, filepath.Join(c.DataDir, "images"))
	if seeds := filepath.Join(c.API.PKI, pki.FileSeeds); len(c.Cluster.Join) == 0 && exists(c.hostCert()) && exists(seeds) {
		c.Cluster.Join = []string{"file:" + seeds}
	}
	// A standalone host listens on loopback only. (CheckFiles refuses cluster.join without a certificate.)
	host := "127.0.0.1:"
	if c.inFleet(exists) {
		host = "0.0.0.0:"
	}
	c.Cluster.Bind = cmp.Or(c.Cluster.Bind, fmt.Sprint(host, wellknown.GossipPort))
	c.API.Listen = cmp.Or(c.API.Listen, fmt.Sprint(host, wellknown.APIPort))
	if c.Runtime.PodLogs == "" && exists(kubeletState) {
		c.Runtime.PodLogs = "/var/log/picket/pods"
		warnings = append(warnings, fmt.Sprintf("a kubelet runs on this host and would delete picket's logs in /var/log/pods, so runtime.podLogs "+
			"defaults to %s", c.Runtime.PodLogs))
	}
	c.Runtime.PodLogs = cmp.Or(c.Runtime.PodLogs, "/var/log/pods")
	return warnings
}

// defaultNodeName returns this host's name if node.name is empty. In a fleet, the host keeps its name until both its hostname and its
// certificate have changed. So neither a certificate copied here by mistake nor a hostname that DHCP has not set yet renames the host.
func (c *Config) defaultNodeName(hostname string, exists func(path string) bool) string {
	certified, last := pki.CertifiedNode(c.hostCert()), pki.CertifiedNode(filepath.Join(c.data().lastPKI(), pki.FileHost))
	short, _, _ := strings.Cut(hostname, ".")
	switch {
	case !exists(c.hostCert()) || certified == hostname:
	case last != "":
		return last
	case certified != "" && (short == "" || short == "localhost" || pki.IsManaged(c.API.PKI)):
		return certified
	}
	return hostname
}

// inFleet reports whether this host is set up to join other hosts.
func (c *Config) inFleet(exists func(path string) bool) bool {
	return len(c.Cluster.Join) > 0 || exists(c.hostCert())
}

// LogDir returns the directory in which picketd stores its own log.
func (c Config) LogDir() string { return c.data().join("log") }

func (c *Config) hostCert() string { return filepath.Join(c.API.PKI, "host.crt") }

func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return err == nil && (host == "localhost" || (ip != nil && ip.IsLoopback()))
}

// ImageSources returns a text for each source of registry mirrors and logins that this host uses, and the problems of their files.
func (c Config) ImageSources() (inUse []string, problems []error) {
	return c.runtimeConfig(nil).ImageSources()
}

func (c Config) runtimeConfig(log *slog.Logger) runtime.Config {
	r := c.Runtime
	return runtime.Config{
		Address: r.Address, Namespace: r.Namespace, Snapshotter: r.Snapshotter, ImagesDir: r.ImagesDir, HostsDir: r.HostsDir, CNIBin: r.CNIBin, CNIConf: r.CNIConf,
		PodCIDR: c.podCIDR(), ForwardAll: strings.EqualFold(r.Forwarding, forwardAll), LoggerPath: r.LoggerPath, RunDir: c.RunDir, DataDir: c.DataDir, Log: log,
		PodMTU: r.PodMTU, SkipFirewallCheck: r.SkipFirewallCheck, LogMaxBytes: bytesOf(r.ContainerLogMaxSize), LogMaxFiles: r.ContainerLogMaxFiles,
		ImageGC: runtime.ImageGCPolicy{
			HighPercent: int64(r.ImageGCHighThresholdPercent), LowPercent: int64(r.ImageGCLowThresholdPercent), MinAge: r.ImageMinimumGCAge,
		},
		DockerConfig: r.DockerConfig, CredentialProviderConfig: r.ImageCredentialProviderConfig, CredentialProviderBinDir: r.ImageCredentialProviderBinDir,
		ImageVerifiers: r.ImageVerifiers,
	}
}

// imageUploadRate returns the bytes per second at which this host sends images. The default leaves half of the link to the pods.
func (c Config) imageUploadRate() int64 {
	return cmp.Or(bytesOf(c.Runtime.ImageUploadRate), hostinfo.LinkSpeed(c.hostIP())/2)
}

func (c Config) knownLevel() uint { return ptr.Deref(c.otherRelease, fleetlevel.Known) }

func (c Config) machineToReboot() reboot.Machine {
	if c.machine != nil {
		return c.machine
	}
	return reboot.ThisMachine()
}

// hostReport returns this host's initial Report. created is when its state file was created.
func (c Config) hostReport(id *pki.Identity, created time.Time) (nodes.Report, error) {
	taints, err := hostlabels.ParseTaints(c.Node.Taints)
	if err != nil {
		return nodes.Report{}, fmt.Errorf("node.taints: %w", err)
	}
	info := hostinfo.System()
	info.KubeletVersion = c.Version
	var cni *nodes.CNISettings
	if c.Runtime.CNIConf != "" {
		cni = &nodes.CNISettings{Conf: c.Runtime.CNIConf, Bin: c.Runtime.CNIBin}
	}
	return nodes.Report{
		Created: metav1.NewTime(created), ConfigFile: c.File, Labels: c.Node.Labels, Taints: taints,
		Addresses: nodes.Addresses(c.apiAddress(), c.Node.Name), Capacity: c.platform().Capacity(c.DataDir), Info: info,
		Problems: map[corev1.NodeConditionType]nodes.Problem{}, MetricsPort: c.metricsPort(), Level: c.knownLevel(),
		GossipKeys: c.gossipKeys(), Certificates: c.certificateReport(id), CNI: cni,
	}, nil
}

// podIssuer returns the issuer of the pods' credentials, or nil if podAPI.address is empty.
func (c Config) podIssuer(cache *cache.Cache) (*podapi.Issuer, error) {
	if c.PodAPI.Address == "" {
		return nil, nil
	}
	address, err := podapi.ParseAddress(c.PodAPI.Address, c.Runtime.PodCIDR)
	if err != nil {
		return nil, fmt.Errorf("podAPI.address: %w", err)
	}
	issuer := podapi.NewIssuer(address, c.Node.Name, c.data().podAPIKeys(), cache)
	_ = issuer.LoadKeys() // before any pod starts; podapi.Endpoint retries and reports a failure
	return issuer, nil
}

// podConfig returns the configuration that all pod workers share.
func (c Config) podConfig(env *core.Env) *pod.Config {
	host := pod.Host{NodeName: env.Node.Name, Hostname: hostinfo.Hostname(), IPs: []string{c.hostIP()}, Allocatable: env.Node.Report.Capacity}
	host.ClusterDNS, host.ClusterDomain = c.Runtime.ClusterDNS, c.Runtime.ClusterDomain
	var podAPI pod.API
	if issuer := env.Defaults.Issuer; issuer != nil {
		podAPI = issuer
	}
	return &pod.Config{
		Runtime: env.Runtime, Objects: core.PodConfigReader{ConfigReader: core.ConfigReader{Cache: env.Cache}, Store: env.Store},
		Host: func() pod.Host { return host }, Dir: c.data().PodsDir(), SeccompDir: c.data().seccompDir(),
		ImageVolumesDir: c.data().ImageVolumesDir(),
		PodLogs:         c.Runtime.PodLogs, ContainerLogs: c.Runtime.ContainerLogs, Log: env.Log, Checks: pod.NewChecks(),
		API:              podAPI,
		FlushLog:         env.Runtime.FlushLog,
		OnlyFromRegistry: func(p *corev1.Pod) bool { return tags.OnlyFromRegistry(env.Cache, p) },
		OnEvent: func(p *corev1.Pod, eventType, reason, message string) {
			if eventType == corev1.EventTypeWarning {
				env.Log.Warn(containertext.Omit(message), "reason", reason, "pod", p.Namespace+"/"+p.Name)
			}
			env.Events.Record(events.ReferenceTo("v1", "Pod", p), eventType, reason, message)
		},
	}
}
